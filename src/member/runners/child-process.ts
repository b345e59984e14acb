/** Runs a member's etcd until it ends, and watches it become a voter of the right cluster. */
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { memberIdFromHex } from '../../admission/rules/types.ts'
import { buildMemberArgs, parseFlags } from '../../etcd/process/flags.ts'
import type { MemberTls } from '../../etcd/process/flags.ts'
import { parseMetrics } from '../../etcd/probe/metrics.ts'
import { fetchPeerMembers } from '../../etcd/probe/peer-port.ts'
import type { EtcdHttpClient } from '../../etcd/probe/peer-port.ts'
import { spawnEtcd } from '../../etcd/process/spawn.ts'
import type { EtcdExit } from '../../etcd/process/spawn.ts'
import type { JoinEvent } from '../events.ts'
import type { MemberFile } from '../state-file.ts'
import { askOthers, connectAs, LOOK_TIMEOUT_MS, whyStrayed } from '../peers.ts'
import { findEtcdDataDir } from '../directory.ts'

const LOOK_EVERY_MS = 100
/** How often the other members are asked for their cluster, until this one is a voter with a leader. */
const LOOK_AT_OTHERS_EVERY_MS = 1_000
/** Time allowed for an election, a second or two, and then for etcd to publish its URLs, which takes up to 7 s. */
const ELECTION_MS = 10_000
/** etcd hands its leadership over on SIGTERM, which takes up to its request timeout (7 s). */
const TERM_MS = 10_000

export interface RunOptions {
  readonly binary: string
  readonly args: readonly string[]
  readonly dataDir: string
  /** Aborts when etcd should stop. */
  readonly signal: AbortSignal
  readonly tell: (event: JoinEvent) => void
  readonly onEtcdLine: (line: string) => void
  /** Called once, as soon as it is a voter, even without a leader: its membership is no longer given back. */
  readonly onVoter: () => Promise<void>
  /** Called once, when it is a voter with a leader. */
  readonly onLeader: () => Promise<void>
  /** Called before etcd is told to end. */
  readonly onStop: () => Promise<void>
}

export interface ArgsOptions {
  readonly dataDir: string
  readonly tls: MemberTls | undefined
  /** From the server's answer; undefined when there is a WAL, since etcd then ignores it. */
  readonly initialCluster: readonly string[] | undefined
  /** The user's flags, which override the joiner's. */
  readonly etcdFlags: readonly string[]
}

export function argsFor (member: MemberFile, options: ArgsOptions): string[] {
  const { node, peerUrl, clientUrl, clusterFlags = [] } = member
  const { dataDir, tls, initialCluster, etcdFlags } = options
  // Clients are sent to the user's listen URLs, unless `etcdFlags` also has URLs to advertise.
  const listenUrls = parseFlags(etcdFlags).get('listen-client-urls')
  const advertised = listenUrls?.replaceAll(/\/\/(0\.0\.0\.0|\[::\]):/g, `//${new URL(peerUrl).hostname}:`)
  return [
    ...buildMemberArgs({ name: node, dataDir: findEtcdDataDir(dataDir), peerUrl, clientUrl, tls }),
    ...advertised === undefined ? [] : [`--advertise-client-urls=${advertised}`],
    // Even when there is a WAL: should etcd find its directory empty, it would begin a cluster of its own without this.
    '--initial-cluster-state=existing',
    ...initialCluster === undefined ? [] : [`--initial-cluster=${initialCluster.join(',')}`],
    ...clusterFlags,
    ...etcdFlags
  ]
}

/** @throws Error when etcd was stopped because it is in the wrong cluster */
export async function runEtcd (member: MemberFile, options: RunOptions): Promise<EtcdExit> {
  const { binary, args, dataDir, signal, tell } = options
  const flags = parseFlags(args)
  const clientUrl = flags.get('advertise-client-urls') ?? member.clientUrl
  const listenUrls = flags.get('listen-client-http-urls') ?? flags.get('listen-client-urls') ?? clientUrl
  const peerPorts = await connectAs(args)
  try {
    const etcd = await spawnEtcd({ binary, args, pidFile: join(dataDir, 'etcd.pid'), onLine: options.onEtcdLine })
    const terminate = (): void => {
      etcd.signal('SIGTERM')
      setTimeout(() => { etcd.signal('SIGKILL') }, TERM_MS).unref()
    }
    const stop = (): void => {
      void options.onStop().then(async () => fetchPeerMembers(peerPorts, member.peerUrl, LOOK_TIMEOUT_MS)).then(seen => {
        const voters = seen?.members.filter(({ isLearner }) => isLearner !== true)
        tell({ kind: 'stopping', voters: voters?.length })
        terminate()
      })
    }
    signal.addEventListener('abort', stop, { once: true })
    if (signal.aborted) stop()
    tell({ kind: 'started', pid: etcd.pid, dataDir })
    const isOver = new AbortController()
    void etcd.exited.then(() => { isOver.abort() })
    const strayed = await untilVoter(peerPorts, member, isOver.signal, {
      hasLeader: async () => hasLeader(peerPorts, listenUrls),
      onLeaderless (others) {
        const detail = 'etcd runs, but has no leader: most of the voters have to run, ' +
          `and this one cannot reach enough of them (${others.join(', ')})`
        tell({ kind: 'waiting', detail, position: undefined, estimatedWaitMs: undefined })
      },
      onVoter: options.onVoter,
      onLeader (members) {
        tell({ kind: 'voter', node: member.node, clusterId: member.clusterId, members, clientUrl })
        void options.onLeader().catch(() => undefined) // The next start tries again.
      }
    })
    if (strayed !== undefined) terminate()
    const end = await etcd.exited
    signal.removeEventListener('abort', stop)
    if (strayed !== undefined) throw new Error(strayed)
    return end
  } finally {
    peerPorts.close()
  }
}

interface Watching {
  readonly hasLeader: () => Promise<boolean>
  /** Called at most once, with the peer URLs of the other voters. */
  readonly onLeaderless: (others: readonly string[]) => void
  readonly onVoter: () => Promise<void>
  readonly onLeader: (members: number) => void
}

/**
 * Waits until etcd is a voter with a leader, or has ended.
 * @param over aborts when etcd has ended
 * @returns why etcd must be stopped, when it is in the wrong cluster
 */
async function untilVoter (
  peerPorts: EtcdHttpClient,
  member: MemberFile,
  over: AbortSignal,
  { hasLeader, onLeaderless, onVoter, onLeader }: Watching
): Promise<string | undefined> {
  const { peerUrl, memberId, clusterId } = member
  const sinceMs = performance.now()
  let lookedAtMs = sinceMs
  let isTold = false
  let isNoted = false
  while (!over.aborted) {
    const seen = await fetchPeerMembers(peerPorts, peerUrl, LOOK_TIMEOUT_MS)
    // etcd itself only logs "request cluster ID mismatch", and goes on serving.
    if (seen !== undefined && clusterId !== undefined && seen.clusterId !== clusterId) {
      return `etcd was stopped, because it is in the cluster ${seen.clusterId} ` +
        `instead of ${clusterId}, where the server let it in`
    }
    // By ID if possible: while etcd replays its log, it may list a former member with this peer URL.
    const own = seen?.members.find(({ id, peerURLs }) => {
      return memberId === undefined ? peerURLs.includes(peerUrl) : id === memberIdFromHex(memberId)
    })
    // Until etcd has applied its log, a learner looks like a voter, but has no client URLs yet (seen on 3.5.16).
    const isVoter = own !== undefined && own.isLearner !== true && (own.clientURLs ?? []).length > 0
    if (isVoter && !isNoted) {
      isNoted = true
      await onVoter()
    }
    if (seen !== undefined && isVoter && await hasLeader()) {
      onLeader(seen.members.length)
      return undefined
    }
    if (seen !== undefined && performance.now() - lookedAtMs >= LOOK_AT_OTHERS_EVERY_MS) {
      lookedAtMs = performance.now()
      const otherVoters = seen.members.filter(({ id, isLearner }) => id !== own?.id && isLearner !== true)
      const others = otherVoters.map(({ peerURLs }) => peerURLs)
      const strayed = whyStrayed({ ...member, clusterId: seen.clusterId }, await askOthers(peerPorts, others))
      if (strayed !== undefined) return strayed
      if (isVoter && !isTold && performance.now() - sinceMs >= ELECTION_MS) {
        isTold = true
        onLeaderless(others.flat())
      }
    }
    await pause(LOOK_EVERY_MS, undefined, { signal: over }).catch(() => undefined)
  }
  return undefined
}

/**
 * Asks etcd's metrics at its client port. After a start it accepts connections there, but answers only once it has a
 * leader.
 * @param listenUrls where etcd listens for clients over HTTP, separated by commas
 */
async function hasLeader (peerPorts: EtcdHttpClient, listenUrls: string): Promise<boolean> {
  const listenUrl = listenUrls.split(',').find(each => /^https?:/.test(each))
  if (listenUrl === undefined) return true
  const url = listenUrl.replace('//0.0.0.0:', '//127.0.0.1:').replace('//[::]:', '//[::1]:')
  const answer = await peerPorts.get(url, '/metrics', LOOK_TIMEOUT_MS)
  // An etcd that rejects our certificate does answer.
  return answer === 'unidentified' || (answer !== undefined && parseMetrics(answer.text).hasLeader !== false)
}
