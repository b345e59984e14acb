/** What a process remembers from one poll of an election to the next. These functions perform no I/O. */
import { listBallots, listHosts } from './rules.ts'
import type { Ballot, HostSighting, Sighting } from './rules.ts'

export interface PollHistory {
  /** From the latest poll, after {@link keepUnverified}. */
  readonly sightings: readonly Sighting[]
  /** The URLs at which this process has responded. */
  readonly ownUrls: readonly string[]
  /** A URL at which both this process and another host have responded, which shows a load balancer. */
  readonly sharedUrl: string | undefined
  /** The last sighting of each host that responds, or that has a promise. */
  readonly knownHosts: readonly HostSighting[]
}

export const EMPTY_HISTORY: PollHistory = { sightings: [], ownUrls: [], sharedUrl: undefined, knownHosts: [] }

/**
 * Adds a poll to a history.
 * @param ballot this host's
 */
export function recordPoll (previous: PollHistory, polled: readonly Sighting[], ballot: Ballot): PollHistory {
  const sightings = keepUnverified(previous.sightings, polled)
  const hosts = listHosts(polled)
  const ownUrls = polled.filter(({ kind, url }) => kind === 'self' || previous.ownUrls.includes(url))
    .map(({ url }) => url)
  const sharedUrl = ownUrls.find(url => url === previous.sharedUrl || hosts.some(host => host.url === url))

  const ballots = listBallots({ ballot, sightings })
  const silentFounders = previous.knownHosts.filter(({ statement: { diskId } }) => {
    return ballots.some(({ promise }) => promise === diskId) && !ballots.some(other => other.diskId === diskId)
  })
  return { sightings, ownUrls, sharedUrl, knownHosts: [...hosts, ...silentFounders] }
}

/**
 * Keeps an address unverified while it is silent. It may be this group's cluster with new CAs, whose server is
 * restarting. That does not apply to the server of another name.
 */
function keepUnverified (previous: readonly Sighting[], current: readonly Sighting[]): Sighting[] {
  const unverified = previous.filter(sighting => sighting.kind === 'unverified' && sighting.cause !== 'name')
  return current.map(sighting => {
    return sighting.kind === 'silent' ? unverified.find(({ url }) => url === sighting.url) ?? sighting : sighting
  })
}
