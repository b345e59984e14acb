/** Runs in every voter's pod, to keep the Secrets and the membership in line with the cluster and the StatefulSet. */
import { confirmProgress, LONG_TIMEOUT_FACTOR } from '../../admission/confirm.ts'
import type { AdmissionDeps } from '../../admission/ports.ts'
import { proveBeforeStop } from '../../admission/proof.ts'
import { removeMember } from '../../admission/removal.ts'
import { DEFAULT_POLICY } from '../../admission/rules/policy.ts'
import { lacksQuorum, listSurvivors, readyVoters, voters } from '../../admission/rules/quorum.ts'
import { updateSettings } from '../../admission/state/stored-settings.ts'
import { startViewCache } from '../../admission/view.ts'
import { createEtcdTokenStore } from '../../api/tokens/etcd-store.ts'
import type { TokenSpec, TokenStore } from '../../api/tokens/store.ts'
import { certTtlMs } from '../../config/settings.ts'
import { toAdmissionDeps } from '../../etcd/connect.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { systemClock } from '../../lib/clock.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { primaryPeerUrl } from '../../lib/etcd.ts'
import type { Member } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { issueClientCertificate } from '../../member/certificates/client-bundle.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { probeQuorum } from '../../member/fencing/state.ts'
import { leaveCluster } from '../../member/leave/leave.ts'
import { readTrust } from '../../member/state/certificates.ts'
import { readClusterCache, readSavedSettings } from '../../member/state/cluster-cache.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { preferRenewed } from '../../pki/authority.ts'
import { renewalCause } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { requireIntact, selectIssuer } from '../../pki/trust/trust.ts'
import type { PodContext } from './context.ts'
import { isSurplus, toPodName } from './pod.ts'
import type { Voter } from './rollout-rules.ts'
import { findOtherOwner, listChartSettings } from './volume.ts'

/** Fits into the chart's shortest termination grace period, together with etcd's shutdown. */
const REMOVAL_TIMEOUT_MS = 40_000

/** The subject of the certificate in each client Secret. It matters once authentication is enabled. */
const CLIENT_SUBJECTS = {
  // The common name logs a gRPC client in. etcd's JSON gateway rejects any certificate that has one.
  'client': { name: 'root', hasCommonName: true },
  // This one works with both protocols, and grants nothing without a password.
  'password-client': { name: 'password-client', hasCommonName: false }
} as const

/**
 * Runs one pass. Changes nothing without quorum, so a stale member cannot misdirect the others.
 * @param isFirst also stores the chart's settings. Repeating that would undo a rollout in progress.
 * @returns false if there was no quorum, or the first pass must be repeated
 * @throws LockkeeperError if a step failed. The next pass repeats it.
 */
export async function reconcile (context: PodContext, isFirst: boolean): Promise<boolean> {
  const { memberDir, logger } = context
  const member = await readMemberFile(memberDir)
  const ca = selectIssuer(requireIntact(await readTrust(memberDir)), 'peer')
  if (!isActive(member) || ca === undefined) return false
  return withMemberEtcd(member, async etcd => {
    if (!await probeQuorum(etcd.store)) return false
    const tokens = createEtcdTokenStore(etcd.store, systemClock, logger, ca.key)
    const firstPass = isFirst ? runFirstPass(context, etcd) : Promise.resolve(true)
    try {
      await awaitIndependent([
        publishClientCertificate(context, ca, 'client'),
        publishClientCertificate(context, ca, 'password-client'),
        publishToken(context, member, tokens, 'join'),
        publishToken(context, member, tokens, 'metrics'),
        removeSurplusMember(context, etcd),
        firstPass
      ])
    } finally {
      tokens.close()
    }
    return firstPass
  })
}

/** Waits for every task, so that one that fails, such as on a deleted Secret, does not cut the others short. */
async function awaitIndependent (tasks: ReadonlyArray<Promise<unknown>>): Promise<void> {
  for (const result of await Promise.allSettled(tasks)) {
    if (result.status === 'rejected') throw result.reason
  }
}

/** Does what is needed once per start of the pod. Returns false if it must be repeated. */
async function runFirstPass (context: PodContext, etcd: EtcdConnection): Promise<boolean> {
  const isStored = await storeChartSettings(context, etcd)
  if (!isStored) return false
  return adoptClaim(context)
}

/** Implements `PodDeps.hasQuorum`. */
export async function hasQuorum (member: ActiveMember): Promise<boolean> {
  return withMemberEtcd(member, async ({ store }) => probeQuorum(store))
}

/** Implements `PodDeps.readVoters`. Each call connects again, because a pod may have a new address since the last. */
export async function readVoters ({ pod, memberDir }: PodContext): Promise<Voter[] | undefined> {
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) return undefined
  return withMemberEtcd(member, async etcd => proveVoters(toAdmissionDeps(etcd), pod))
}

/**
 * Lists the voters. Only those are up that prove their progress, and that stay connected without this pod.
 * @returns undefined without a quorum
 */
export async function proveVoters (deps: AdmissionDeps, pod: PodContext['pod']): Promise<Voter[] | undefined> {
  const views = startViewCache(deps)
  const view = await views.refresh(LONG_TIMEOUT_FACTOR)
    .then(async first => first && confirmProgress(views, first, deps.clock))
    .finally(views.close)
  // A slow cluster needs this member as much as a fast one.
  if (view === undefined || lacksQuorum(view)) return undefined
  const proof = await proveBeforeStop(deps, { view, lock: undefined })
  const proven = proof.ok ? readyVoters(proof.value) : []
  const podNameOf = (voter: Member): string => toPodName(pod, primaryPeerUrl(voter))
  const own = proven.filter(voter => podNameOf(voter) === pod.name)
  const survivors = proof.ok ? listSurvivors(proof.value, own) : []
  const upIds = [...own, ...survivors].map(({ id }) => id)
  return voters(view).map(voter => ({ name: podNameOf(voter), isUp: upIds.includes(voter.id) }))
}

/** Makes a new volume an owner of the claim, which would otherwise be collected once the first ones are replaced. */
async function adoptClaim ({ objects }: PodContext): Promise<boolean> {
  const { value: claim, write } = await objects.readClaim()
  if (claim === undefined) return false
  return write(claim)
}

async function publishClientCertificate (
  { memberDir, objects }: PodContext, ca: CertifiedKey, secret: keyof typeof CLIENT_SUBJECTS
): Promise<void> {
  const { value, write } = await objects.readSecret(secret)
  const published = { cert: value['tls.crt'] ?? '', key: value['tls.key'] ?? '' }
  const ttlMs = certTtlMs((await readClusterCache(memberDir)).settings)
  // Another pod may have published a renewed CA, which this one has yet to get.
  const publishedCa = preferRenewed(value['ca.crt'], ca.cert)
  const isCurrent = value['ca.crt'] === publishedCa &&
    renewalCause(published, publishedCa, { names: [], ttlMs }) === undefined
  if (isCurrent) return
  const issued = await issueClientCertificate({ ...CLIENT_SUBJECTS[secret], ttlMs, ca })
  await write({ 'ca.crt': publishedCa, 'tls.crt': issued.cert, 'tls.key': issued.key })
}

/** Replaces the token in a Secret unless it works, and then revokes its predecessors. */
async function publishToken (
  { pod, objects }: PodContext, { clusterId, server }: ActiveMember, tokens: TokenStore, secret: 'join' | 'metrics'
): Promise<void> {
  const caKeys = secret === 'join'
  const description = `for the Secret ${pod.statefulSet}-${secret}`
  const spec: TokenSpec = { role: caKeys ? 'controller' : 'viewer', ttlMs: undefined, caKeys, description }
  const { value, write } = await objects.readSecret(secret)
  const known = await tokens.authenticate(value['token'] ?? '')
  if (known.kind === 'unavailable') return
  const isUsable = known.kind === 'known' && known.token.caKeys === caKeys
  const ca = preferRenewed(value['ca.crt'], server?.ca ?? '')
  if (isUsable) {
    if (ca !== value['ca.crt']) await write({ ...value, 'ca.crt': ca })
    return
  }

  const before = await tokens.list()
  const created = await tokens.create(spec)
  if (!created.ok) throw new LockkeeperError(`cannot create a token ${description}: ${created.message}`)
  const isPublished = await write({ 'token': created.token, 'ca.crt': ca, clusterId })
  if (!isPublished) {
    // Another pod has changed the Secret first.
    await tokens.revoke(created.info.id)
    return
  }
  const predecessors = before.ok ? before.tokens.filter(token => token.description === description) : []
  for (const { id } of predecessors) await tokens.revoke(id)
}

async function storeChartSettings (context: PodContext, { store }: EtcdConnection): Promise<boolean> {
  const [copy] = await readSavedSettings(context.memberDir)
  const fromChart = listChartSettings(context)
  const { ok } = await updateSettings(store, stored => ({ ...stored, ...fromChart }), copy, 'the Helm chart')
  return ok
}

/** Removes the member of a pod that was scaled away but could not leave by itself. */
async function removeSurplusMember ({ pod, objects, logger }: PodContext, etcd: EtcdConnection): Promise<void> {
  const list = await etcd.membership.readLocal({ timeoutMs: READ_TIMEOUT_MS })
  const { replicas } = await objects.countPods()
  if (!list.ok) return
  const surplus = list.value.members.find(member => {
    const name = toPodName(pod, primaryPeerUrl(member))
    return name !== pod.name && isSurplus(pod, name, replicas)
  })
  if (surplus === undefined) return
  const deps = toAdmissionDeps(etcd)
  const views = startViewCache(deps)
  const admission = { deps, views, policy: () => DEFAULT_POLICY, replicaId: pod.name }
  const blocker = await removeMember(admission, surplus.id, 'the StatefulSet was scaled down', { timeoutMs: 0 })
    .finally(views.close)
  if (blocker === undefined) logger.info({ event: 'scaled-down', node: surplus.name }, 'removed a surplus member')
}

/**
 * Removes this pod's member if the StatefulSet was scaled below it. Kubernetes stops all such pods at once, which would
 * otherwise cost the quorum that their removal needs.
 * @returns true if the member has left
 * @throws PodError with the code `KubernetesUnavailable`
 */
export async function leaveIfSurplus ({ pod, platform, memberDir, objects, logger }: PodContext): Promise<boolean> {
  if (!isSurplus(pod, pod.name, (await objects.countPods()).replicas)) return false
  if (await findOtherOwner(pod, memberDir) !== undefined) return false
  const result = await leaveCluster(platform, { timeoutMs: REMOVAL_TIMEOUT_MS })
    .catch((error: unknown) => ({ detail: errorMessage(error) }))
  if ('detail' in result) {
    logger.warn({ event: 'leave-failed' }, result.detail)
    return false
  }
  logger.info({ event: 'scaled-down', node: pod.name }, 'left the cluster')
  return true
}
