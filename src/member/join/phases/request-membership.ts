/** The request phase: waits until the server admits the joiner, and persists the membership. */
import { isPlainEntry } from '../../../admission/rules/initial-cluster.ts'
import type { JoinRequestBody } from '../../../api/schemas/schemas.ts'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import { filterSettings, pickEtcdSettings } from '../../../config/settings.ts'
import type { Settings } from '../../../config/settings.ts'
import { hasErrorCode } from '../../../lib/errors.ts'
import { memberIdFromHex } from '../../../lib/etcd.ts'
import type { GrantedCas } from '../../../pki/trust/member-store.ts'
import { postJoin } from '../../api/client.ts'
import type { JoinBody } from '../../api/response-schemas.ts'
import { JoinError } from '../../errors.ts'
import { replaceCas } from '../../state/certificates.ts'
import { writeClusterCache } from '../../state/cluster-cache.ts'
import { moveEtcdDataAside } from '../../state/directory.ts'
import { updateMember } from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import type { MemberIds } from '../../storage/wal.ts'
import type { JoinContext, Membership } from '../context.ts'
import { pollServer } from '../poll.ts'
import type { ServerPollOptions } from '../poll.ts'
import { rollBackAbortedRequest, rollBackMembership } from '../rollback.ts'
import type { PreflightResult } from './preflight.ts'

/** A validated join response. */
export interface MembershipGrant extends GrantedCas, MemberIds {
  /** One `name=peerUrl` entry per member. */
  readonly initialCluster: readonly string[]
  /** The shared flags at the time of admission. */
  readonly etcdFlags: Settings
}

/**
 * Obtains a membership and stores it along with the CAs. Rolls the membership back if the request is aborted or times
 * out, or the result is unsafe or cannot be stored. Always closes the challenge listener.
 * @param deadlineMs the deadline on the `performance.now()` clock
 * @throws RefusedError or JoinError if the joiner is not admitted
 */
export async function requestMembership (
  context: JoinContext, preflight: PreflightResult, deadlineMs: number
): Promise<Membership> {
  const { memberDir, certDir, giveUpOn, signal, onEvent } = context
  const { token, params, listener } = preflight
  const pollOptions = { deadlineMs, giveUpOn, signal, onEvent }
  const grant = await awaitGrant(token, { ...params, challenge: listener.challenge }, pollOptions)
    .finally(listener.close)
    .catch(async (error: unknown) => {
      const mayBeAdmitted = signal.aborted || hasErrorCode(error, 'Timeout')
      if (mayBeAdmitted) await rollBackAbortedRequest(context, token, preflight.member, params)
      throw error
    })
  const { memberId, clusterId, initialCluster } = grant
  const { inheritedFlags, cache } = updateSharedFlags(preflight, grant.etcdFlags)
  const member: AdmittedMember = { ...preflight.member, phase: 'admitted', memberId, clusterId, inheritedFlags }
  const hasSameClusterId = preflight.member.clusterId === clusterId
  try {
    checkInitialCluster(initialCluster, params)
    // Until now, the join could be refused. A database without a WAL may be all that is left of the cluster.
    await moveEtcdDataAside(context)
    const cas = context.discardsCaKeys === true ? withoutKeys(grant) : grant
    const oldKeys = await replaceCas(memberDir, cas, { hasSameClusterId, certDir })
    if (oldKeys.length > 0) {
      const message = `the CA keys of an earlier membership were renamed to ${oldKeys.join(' and ')}. ` +
        'They and any old backups still grant access to that cluster, so delete them unless they are its last copy'
      onEvent({ kind: 'warning', code: 'CaKeysSetAside', message })
    }
    await updateMember(memberDir, () => member)
    onEvent({ kind: 'admitted', memberId })
    await writeClusterCache(memberDir, cache)
    return { member, stored: member, initialCluster }
  } catch (error) {
    await rollBackMembership(context, member)
    throw error
  }
}

/** Returns what a token without access to the CA keys would have been granted. */
function withoutKeys ({ ca }: GrantedCas): GrantedCas {
  return { ca: ca && { cert: ca.cert }, clusterCa: undefined }
}

/**
 * Replaces the shared flags that the preflight saw with those of the grant. They can change during a long wait, as when
 * an operator pauses admission to raise the quota.
 */
export function updateSharedFlags (
  { member, cache }: Pick<PreflightResult, 'member' | 'cache'>, granted: Settings
): Pick<AdmittedMember, 'inheritedFlags'> & Pick<PreflightResult, 'cache'> {
  const isSetting = ([name]: [string, string]): boolean => member.standalone === true || name in cache.settings
  const settings = Object.fromEntries(Object.entries(granted).filter(isSetting))
  const inherited = Object.fromEntries(Object.entries(granted).filter(entry => !isSetting(entry)))
  return {
    inheritedFlags: member.inheritedFlags && { ...member.inheritedFlags, ...inherited },
    cache: { ...cache, settings: { ...cache.settings, ...settings } }
  }
}

/**
 * Repeats a join request until the server returns a valid grant.
 * @throws RefusedError or JoinError in the same cases as {@link pollServer}
 */
export async function awaitGrant (
  token: JoinToken, params: JoinRequestBody, options: ServerPollOptions
): Promise<MembershipGrant> {
  const { deadlineMs, signal } = options
  return pollServer<JoinBody, MembershipGrant>({
    isLongPoll: true,
    send: async waitSeconds => postJoin(token, { ...params, waiting: true }, { waitSeconds, deadlineMs, signal }),
    async evaluate ({ status, body }) {
      const grant = status === 200 ? parseGrant(body, params) : undefined
      return grant === undefined ? { done: false } : { done: true, value: grant }
    }
  }, options)
}

/** Returns undefined if the body is not a grant for this joiner, for example a proxy's maintenance page. */
function parseGrant (body: JoinBody, { node, peerAddress }: JoinRequestBody): MembershipGrant | undefined {
  const { memberId, clusterId, initialCluster = [] } = body
  if (!isHexId(memberId) || !isHexId(clusterId) || !initialCluster.includes(`${node}=${peerAddress}`)) return undefined
  return {
    memberId,
    clusterId,
    initialCluster,
    etcdFlags: filterSettings(pickEtcdSettings(body.etcdFlags ?? {})),
    ca: parseEtcdCa(body.ca),
    clusterCa: parseClusterCa(body.clusterCa)
  }
}

/** @throws JoinError if another member's entry is not plain. Our own server does not grant such a membership. */
function checkInitialCluster (initialCluster: readonly string[], { node, peerAddress }: JoinRequestBody): void {
  const unsafeEntry = initialCluster.find(entry => entry !== `${node}=${peerAddress}` && !isPlainEntry(entry))
  if (unsafeEntry === undefined) return
  throw new JoinError('UnsafePeerURL', `cannot join: the server listed a member as ${JSON.stringify(unsafeEntry)}, ` +
    'which is unsafe in etcd\'s configuration',
  { hint: 'Correct its URL with `etcdctl member update ID --peer-urls=URL`' })
}

/** IDs are validated because they later appear in paths and in suggested shell commands. */
function isHexId (value: string | undefined): value is string {
  return value !== undefined && memberIdFromHex(value) !== undefined
}

function parseEtcdCa ({ cert = null, key = null }: JoinBody['ca'] = {}): GrantedCas['ca'] {
  if (cert === null) return undefined
  return { cert: fromBase64(cert), key: key === null ? undefined : fromBase64(key) }
}

function parseClusterCa (encoded: JoinBody['clusterCa']): GrantedCas['clusterCa'] {
  if (encoded === undefined) return undefined
  const { cert, key, saKey, saPub } = encoded
  return { cert: fromBase64(cert), key: fromBase64(key), saKey: fromBase64(saKey), saPub: fromBase64(saPub) }
}

function fromBase64 (text: string): string {
  return Buffer.from(text, 'base64').toString()
}
