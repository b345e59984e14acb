/** Runs a one-member etcd on private loopback ports, to prepare its data before any client can see it. */
import { loadEtcdOptions, withEtcd } from '../../etcd/connect.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { buildMemberArgs } from '../../etcd/flags.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { fail, hexId, memberId } from '../../lib/etcd.ts'
import type { EtcdResult, FailureKind } from '../../lib/etcd.ts'
import { formatUrl, replaceHost, urlHost } from '../../lib/net.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { JoinError } from '../../member/errors.ts'
import { findFreePort } from '../../member/etcd/free-port.ts'
import { describeExit, spawnEtcd } from '../../member/etcd/spawn.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { ActiveMember, MemberFile } from '../../member/state/member-file.ts'
import type { MemberIds } from '../../member/storage/wal.ts'
import { MEMBER_PROFILE } from '../../pki/certificates.ts'
import { ensureLeaf, localPeerNames } from '../../pki/leaf.ts'
import { trustedCaFile } from '../../pki/trust/layout.ts'
import { storeCas } from '../../pki/trust/member-store.ts'
import type { ClusterPki } from '../../pki/trust/trust.ts'

const POLL_INTERVAL_MS = 50
const PERMANENT_FAILURES: readonly FailureKind[] = ['invalid', 'no-space', 'corrupt', 'auth']
/**
 * etcd dials the peers that its data lists, even with --force-new-cluster, and over plain HTTP they would accept it as
 * their member. It sends all but loopback connections through this proxy, which does not exist.
 */
export const NO_NETWORK = { HTTP_PROXY: 'http://127.0.0.1:0', HTTPS_PROXY: 'http://127.0.0.1:0' }

/** Even a sole voter waits for up to one election timeout before it serves. */
export const QUICK_ELECTION = new Map([['heartbeat-interval', '10'], ['election-timeout', '50']])

export type MemberIdentity = Pick<MemberFile, 'node' | 'peerUrl' | 'isBehindNat' | 'clientUrl'>

export interface StagingOptions {
  readonly binary: string
  readonly etcdDir: string
  readonly pidFile: string
  /** The member directory whose certificates etcd uses. */
  readonly certsFrom: MemberDir
  /** The name and the URLs that etcd advertises. */
  readonly identity: MemberIdentity
  readonly args: readonly string[]
  /** Limits the time until `prepare` succeeds. */
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

export interface StagingEtcd extends EtcdConnection {
  readonly endpoint: string
  readonly peerEndpoint: string
  readonly ids: MemberIds
}

/**
 * Starts etcd, repeats `prepare` until it succeeds, and shuts etcd down cleanly.
 * @param prepare must be idempotent
 * @throws LockkeeperError if etcd exits, or `prepare` fails permanently or for too long
 */
export async function withStagingEtcd<T> (
  options: StagingOptions, prepare: (etcd: StagingEtcd) => Promise<EtcdResult<T>>
): Promise<T> {
  const { binary, etcdDir, pidFile, certsFrom, identity: { node: name, peerUrl, clientUrl }, timeoutMs } = options
  const privateUrl = async (): Promise<string> => formatUrl('https', '127.0.0.1', await findFreePort())
  const endpoint = await privateUrl()
  const peerEndpoint = await privateUrl()
  const ca = trustedCaFile(certsFrom)
  const leaf = certsFrom.leafFiles()
  const args = [
    ...buildMemberArgs({ name, dataDir: etcdDir, peerUrl, clientUrl, tls: { ca, server: leaf, peer: leaf } }),
    ...options.args,
    `--listen-client-urls=${endpoint}`,
    `--listen-peer-urls=${peerEndpoint}`,
    `--initial-cluster=${name}=${peerUrl}`
  ]
  const child = await spawnEtcd({ binary, args, pidFile, env: NO_NETWORK, onLine: () => undefined })
  const running = new AbortController()
  void child.exited.then(exit => { running.abort(new LockkeeperError(describeExit(exit), { code: 'EtcdExited' })) })
  const signal = AbortSignal.any([options.signal, running.signal])
  try {
    const etcdOptions = await loadEtcdOptions({ endpoints: [endpoint], ca, ...leaf }, 'private')
    return await withEtcd(etcdOptions, async etcd => retryUntilReady(timeoutMs, signal, async () => {
      const list = await etcd.membership.readLocal({ timeoutMs: PROBE_TIMEOUT_MS, signal })
      if (!list.ok) return list
      const { clusterId, members: [self] } = list.value
      if (self === undefined) return fail('no-quorum', 'the member list is empty')
      const ids = { memberId: hexId(self.id), clusterId: hexId(memberId(clusterId)) }
      return prepare({ ...etcd, endpoint, peerEndpoint, ids })
    }))
  } finally {
    // A clean shutdown flushes the database, from which the joiner reads the member's identity.
    child.terminate()
    await child.exited
  }
}

async function retryUntilReady<T> (
  timeoutMs: number, signal: AbortSignal, attempt: () => Promise<EtcdResult<T>>
): Promise<T> {
  const last = await retryUntilOk(async () => {
    const result = await attempt()
    if (!result.ok && PERMANENT_FAILURES.includes(result.failure.kind)) {
      throw new LockkeeperError(`etcd rejected a request: ${result.failure.message}`)
    }
    if (!result.ok && result.failure.kind === 'never-sent' && result.failure.message.includes('certificate')) {
      // The rest of the message is advice for an etcd that Lockkeeper has not configured.
      throw new LockkeeperError(`the TLS handshake with etcd failed: ${result.failure.message.replace(/\. .*/, '')}`)
    }
    return result
  }, { intervalMs: POLL_INTERVAL_MS, timeoutMs, signal })
  if (last.ok) return last.value
  signal.throwIfAborted()
  throw new JoinError('Timeout', `etcd did not become ready: ${last.failure.message}`)
}

/**
 * Returns the state of a standalone cluster's first member.
 * @param serverCa the PEM certificate of the cluster CA
 */
export function describeFirstMember (
  memberDir: MemberDir, identity: MemberIdentity, ids: MemberIds, serverCa: string
): ActiveMember {
  // The joiner records the same endpoint, so a server that starts before the member does not see it change.
  const endpoint = replaceHost(identity.clientUrl, '127.0.0.1')
  return {
    ...identity,
    ...ids,
    phase: 'joined',
    standalone: true,
    server: { urls: [], ca: serverCa },
    etcd: { endpoint, ca: trustedCaFile(memberDir), ...memberDir.leafFiles() }
  }
}

/** Stores the CAs of a new cluster, and issues its first member's peer certificate. */
export async function issueCertificates (
  directory: MemberDir, { peerUrl }: Pick<MemberIdentity, 'peerUrl'>,
  { etcdCa, clusterCa }: Partial<ClusterPki> & Pick<ClusterPki, 'etcdCa'>, ttlMs?: number
): Promise<void> {
  await storeCas(directory, { ca: etcdCa, clusterCa })
  const names = localPeerNames([urlHost(peerUrl)])
  await ensureLeaf(directory.leafFiles(), etcdCa, { ...MEMBER_PROFILE, names, ttlMs })
}
