/** Enters a host that could create a cluster into the election, for `--init` and for `--bootstrap-expect`. */
import type { ListenAddress } from '../../config/parse.ts'
import { urlHost } from '../../lib/net.ts'
import type { MemberConfig } from '../../member/etcd/config.ts'
import { fingerprint } from '../../pki/certificates.ts'
import type { BootstrapSpec } from './bootstrap.ts'
import { holdElection } from './election/election.ts'
import type { Election } from './election/election.ts'
import { deriveId, randomId } from './election/ids.ts'
import { serveStatement } from './election/listener.ts'
import { listHosts } from './election/rules.ts'
import type { BootstrapWindow, ElectionFacts, InitStep } from './election/rules.ts'
import type { ProcessStatement } from './election/statement.ts'
import type { Search } from './election/survey.ts'
import { watchFormerPeers } from './evidence.ts'
import type { HostEvidence } from './rules.ts'

/**
 * A load balancer may still send some connections to the host that this one replaces. And a founder is silent for a
 * moment, while its server takes over the port.
 */
const MIN_SEARCH_MS = 4_000

/** A cluster whose first member could start on this host. */
export interface Candidate {
  readonly spec: BootstrapSpec
  readonly config: MemberConfig
}

type SharedOptions = 'expect' | 'window' | 'ballots' | 'reliesOnToken' | 'onWait' | 'onReport' | 'signal'

interface Contest extends Pick<Election, SharedOptions>, Pick<Search, 'serverNames'> {
  /** Where the other hosts and their cluster may be. */
  readonly urls: readonly string[]
  /** Where this host serves its statement. Without it, no other host sees this one. */
  readonly listen: ListenAddress | undefined
  readonly decide: (facts: ElectionFacts) => InitStep
}

export interface ContestResult {
  readonly step: Exclude<InitStep, { kind: 'write' | 'wait' }>
  /** The servers and the members that have shown an existing cluster. */
  readonly evidence: readonly HostEvidence[]
  /** The URLs at which other empty hosts have responded, with IP addresses. */
  readonly hostUrls: readonly string[]
  /** Frees the API's port. Until then, a founder tells later hosts that it was elected. Idempotent. */
  readonly close: () => void
}

/** Identifies the election for a PEM cluster CA. A new deadline starts a new one. */
export function identifyElection (ca: string, { opensAtMs, closesAtMs }: BootstrapWindow): string {
  return deriveId(fingerprint(ca), opensAtMs, closesAtMs)
}

/**
 * Serves this host's statement, listens for former peers, and polls until the rules give a result.
 * @throws LockkeeperError if a port cannot be bound, or the signal aborts
 */
export async function contest ({ spec, config }: Candidate, options: Contest): Promise<ContestResult> {
  const { expect, window, ballots, urls, serverNames, listen, decide, signal } = options
  const ca = spec.pki.clusterCa
  const identity = { electionId: identifyElection(ca.cert, window), expect, processId: randomId() }
  const readStatement = (): ProcessStatement => ({ ...ballots.read(), ...identity, node: spec.name })
  const close = listen === undefined
    ? () => undefined
    : await serveStatement({ listen, ca, names: urls.map(urlHost), readStatement })
  const peers = watchFormerPeers(spec.memberDir, config, signal)
  const searchedAtMs = performance.now() + (urls.length === 0 ? 0 : MIN_SEARCH_MS)
  /** What the last decision was based on. */
  let formerPeers: readonly HostEvidence[] | undefined
  function readDialers (): ElectionFacts['dialers'] {
    formerPeers = peers.read()
    const addresses = formerPeers?.flatMap(evidence => evidence.kind === 'former-peers' ? evidence.addresses : [])
    return addresses?.length === 0 && performance.now() < searchedAtMs ? undefined : addresses?.sort()
  }
  try {
    const election = { ...options, ...identity, search: { urls, ca: ca.cert, serverNames }, readDialers }
    const { step, facts } = await holdElection<ContestResult['step']>(election, decide)
    if (step.kind !== 'found') close()
    const servers = facts.sightings.filter(({ kind }) => kind === 'server')
      .map(({ url }): HostEvidence => ({ kind: 'running-server', url }))
    const hostUrls = listHosts(facts.sightings).map(({ url }) => url)
    return { step, evidence: [...formerPeers ?? [], ...servers], hostUrls, close }
  } catch (error) {
    close()
    throw error
  } finally {
    await peers.stop()
  }
}
