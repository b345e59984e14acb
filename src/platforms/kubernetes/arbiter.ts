/** Lets the claim decide between the restores in a release. */
import { applyStep } from '../../cluster/plan/transaction.ts'
import type { Arbiter, Contender } from '../../cluster/restore/arbiter.ts'
import { systemClock } from '../../lib/clock.ts'
import type { Clock } from '../../lib/clock.ts'
import { ignoreCodes, RefusedError } from '../../lib/errors.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { poll } from '../../lib/poll.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import type { Claim } from './claim.ts'
import { chooseCluster } from './notices.ts'
import type { ReleaseObjects, SecretName } from './objects.ts'
import { listPodNames, podUrl } from './pod.ts'
import type { Pod } from './pod.ts'
import { assessRelease, canTakeClaim } from './restore-rules.ts'
import type { ReleaseFacts } from './restore-rules.ts'
import { findSupersedingNotice, listNotices } from './rules.ts'

/** A pod tries every server before it reads the claim again. */
const RESTATE_TIMEOUT_MS = 30_000
const RESTATE_POLL_MS = 500
const TAKE_RETRY_MS = 1_000

/** Names the only cluster that may serve in a release. */
export interface RestoreClaim {
  /** Also returns the unverified notices in the claim that have not been withdrawn. */
  read: () => Promise<ReleaseFacts & { readonly notices: readonly FenceNotice[] }>
  /**
   * Makes the claim name the restored cluster, and adds the notices that `issue` signs for a given time.
   * @returns that time in milliseconds since the epoch, or undefined if the outcome is unknown
   * @throws RefusedError if another restore has taken the claim since this one began
   */
  take: (record: RestoreRecord, issue: (atMs: number) => FenceNotice[]) => Promise<number | undefined>
}

/**
 * Returns the arbiter of a release. A restore has no effect until it has the claim, and is final from then on.
 * @param peerDomain the DNS domain of the pods, which read their notices from the claim
 */
export function claimArbiter (claim: RestoreClaim, peerDomain: string): Arbiter {
  return {
    isBinding: true,
    async consult () {
      const release = await claim.read()
      return { notices: release.notices, assess: survey => assessRelease(release, survey) }
    },
    isPending: async ({ clusterId }) => (await claim.read()).claimedId !== clusterId,
    planDecision: contender => [applyStep('record the new cluster in the claim', async ({ checkpoint, signal }) => {
      contender.onChosen(await takeClaim(claim, contender, signal))
      checkpoint('This pod starts the restored member by itself; do not repeat the restore')
    })],
    notifies: host => host.endsWith(`.${peerDomain}`)
  }
}

/** Retries until the outcome is known, because the claim decides whether this restore has happened. */
async function takeClaim (claim: RestoreClaim, contender: Contender, signal: AbortSignal): Promise<number> {
  const take = async (): Promise<number | undefined> => claim.take(contender.getRecord(), contender.signNotices)
  const claimedAtMs = await poll(take, atMs => atMs !== undefined, { intervalMs: TAKE_RETRY_MS, signal })
  if (claimedAtMs === undefined) throw signal.reason
  return claimedAtMs
}

/** Returns the claim of a pod's release, as a restore uses it. */
export function openClaim (pod: Pod, objects: ReleaseObjects, clock = systemClock): RestoreClaim {
  const confirmed = new Set<string>()
  const toPeerUrl = (name: string): string => podUrl(pod, PEER_PORT, name)
  // A Secret is only a hint, so a restore does not depend on it.
  const readHint = async (secret: SecretName, key: string): Promise<string | undefined> =>
    objects.readSecret(secret).then(({ value }) => value[key], () => undefined)
  return {
    async read () {
      for (const name of await renewStatements(objects, [pod.name, ...confirmed], clock)) confirmed.add(name)
      const { replicas, ready } = await objects.countPods()
      const { value: claim } = await objects.readClaim()
      const notices = listNotices(claim)
      return {
        podUrls: listPodNames(pod, replicas).map(toPeerUrl),
        idleUrls: (await listIdleNames(objects, claim)).filter(name => confirmed.has(name)).map(toPeerUrl),
        claimedId: claim?.state === 'closed' ? claim.clusterId : undefined,
        secretId: await readHint('join', 'clusterId'),
        caCert: await readHint('client', 'ca.crt'),
        readyPods: ready,
        notices: notices.filter(notice => findSupersedingNotice(notice.clusterId, notices) === notice)
      }
    },
    async take (record, issue) {
      return chooseCluster(objects, record.clusterId, async (claim, atMs) => {
        const claimedId = claim?.state === 'closed' ? claim.clusterId : undefined
        if (canTakeClaim(record, claimedId)) return issue(atMs)
        throw new RefusedError(`the claim has gone to cluster ${String(claimedId)} since this restore began. This ` +
          'pod joins that cluster by itself', { code: 'AlreadyRestored' })
      }).catch(ignoreCodes('KubernetesUnavailable'))
    }
  }
}

/**
 * Removes the pods' statements that they are idle, and returns the names of those that make them again. A claim that a
 * tool has put back can have the statement of a pod that has since joined.
 * @param skipped the pods whose statements need no renewal
 */
async function renewStatements (objects: ReleaseObjects, skipped: readonly string[], clock: Clock): Promise<string[]> {
  const { value: claim, write } = await objects.readClaim()
  const names = (await listIdleNames(objects, claim)).filter(name => !skipped.includes(name))
  if (claim === undefined || names.length === 0) return []
  const idlePods = claim.idlePods.filter(({ name }) => !names.includes(name))
  if (!await write({ ...claim, idlePods })) return renewStatements(objects, skipped, clock)
  return poll(async () => {
    const restated = await listIdleNames(objects, (await objects.readClaim()).value)
    return names.filter(name => restated.includes(name))
  }, renewed => renewed.length === names.length, { intervalMs: RESTATE_POLL_MS, timeoutMs: RESTATE_TIMEOUT_MS, clock })
}

async function listIdleNames (objects: ReleaseObjects, claim: Claim | undefined): Promise<string[]> {
  return (await objects.listIdlePods(claim)).map(({ name }) => name)
}
