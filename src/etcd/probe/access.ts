/** Observes who can use the members. Their flags are often invisible, so this also sends requests as a client. */
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { readFlagReports } from '../../admission/state/stored-settings.ts'
import { hexId, isPending, listLocalUrls, primaryPeerUrl } from '../../lib/etcd.ts'
import type { MemberId, Store } from '../../lib/etcd.ts'
import { createMemo } from '../../lib/memo.ts'
import { isLoopback, isWildcard, listHosts, replaceHost, urlHost } from '../../lib/net.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import { parseListenUrls } from '../access-flags.ts'
import type { MemberAccessFlags } from '../access-flags.ts'
import { deriveClientTerms, findDifferingTerms } from '../client-terms.ts'
import type { MemberObservation, ObservedTerms, Term, UrlObservation } from '../client-terms.ts'
import { combineFlagSources, inferRestrictions, RECORDED_AT_FIELD } from '../flag-sources.ts'
import type { FlagSources } from '../flag-sources.ts'
import type { EtcdFlags } from '../flags.ts'
import { readLocalSettingsAsServer } from '../local/processes.ts'
import type { LocalMembers } from '../local/processes.ts'
import { mayServeV2, parseVersion } from '../version.ts'
import { createEtcdHttpClient, trustedPayload } from './http-client.ts'
import type { EtcdHttpClient, Payload } from './http-client.ts'
import { MAX_URLS_PER_MEMBER } from './member-clients.ts'
import { parseCommandLine } from './member-settings.ts'
import { parseStartTimeMs } from './metrics.ts'

/** Keeps the load on etcd independent of the number of joiners. etcd logs each connection that it rejects. */
const CACHE_TTL_MS = 10_000

interface Observer {
  readonly anonymous: EtcdHttpClient
  readonly authenticated: EtcdHttpClient
  /** False if this host is attached over plain HTTP, and so has no CA. */
  readonly canVerify: boolean
}

export interface ClientTermsReport extends ObservedTerms {
  /** Where the voters may serve other hosts. A server on a member's own host cannot confirm that, but a joiner can. */
  readonly networkUrls: readonly string[]
}

interface ObservedAccess {
  readonly clientTerms: ClientTermsReport
  readonly differingTerms: readonly Term[]
  readonly flagsById: ReadonlyMap<MemberId, MemberAccessFlags>
}

/** What a joiner compares its member with. */
interface AccessReport {
  readonly clientTerms: ClientTermsReport
  readonly accessFlags: readonly MemberAccessFlags[]
}

interface VoterObservation extends MemberObservation, FlagSources {
  readonly voter: ObservedMember
}

export type AccessReader = (view: ClusterView | undefined) => Promise<AccessReport>

/** Creates a function that observes the voters for a joiner, and caches its result. */
export function createAccessReader (store: Store, getCredentials: () => ClientCredentials): AccessReader {
  const memo = createMemo<Promise<ObservedAccess>>(CACHE_TTL_MS)
  async function observe (members: readonly ObservedMember[]): Promise<ObservedAccess> {
    // Flags that cannot be read stay unknown, which the joiner reports.
    const local = await readLocalSettingsAsServer({ members }).catch(() => undefined)
    return observeAccess(members, store, getCredentials(), local)
  }
  return async view => {
    const members = view?.members ?? []
    // The flags of a voter that is down are unknown, and must not stay so once it is back.
    const readyIds = members.filter(member => member.ready && !isPending(member)).map(({ id }) => id)
    const { clientTerms, flagsById } = await memo(async () => observe(members), readyIds)
    return { clientTerms, accessFlags: view === undefined ? [] : selectModelFlags(view, flagsById) }
  }
}

/** Returns the flags with which a joiner compares its own. */
export function selectModelFlags (view: ClusterView, flagsById: ObservedAccess['flagsById']): MemberAccessFlags[] {
  const originals = selectOriginalVoters(view).flatMap(({ id }) => flagsById.get(id) ?? [])
  const joiners = [...flagsById.values()].filter(flags => !originals.includes(flags))
  return [...originals, ...inferRestrictions(originals, joiners)]
}

/**
 * Returns the voters that did not join through the API, or all of them once none of those is left. An earlier joiner
 * may have been unable to compare its own flags, so agreeing with it proves nothing.
 */
function selectOriginalVoters ({ members, records }: ClusterView): ObservedMember[] {
  const voters = members.filter(member => !isPending(member))
  const originals = voters.filter(({ id }) => records.get(id)?.origin !== 'request')
  return originals.length > 0 ? originals : voters
}

/**
 * Returns the terms and the flags of the voters among `members`. Learners are ignored, because a joiner can advertise
 * any URL. What cannot be read is unknown.
 * @param credentials those for etcd's client port. No password is sent.
 * @param local the members on this host, whose processes show their flags
 */
export async function observeAccess (
  members: readonly ObservedMember[], store: Store, { ca, cert, key }: ClientCredentials, local?: LocalMembers
): Promise<ObservedAccess> {
  const allVoters = members.filter(member => !isPending(member))
  // A voter that is down would only delay the result. If all have missed a probe, they are merely slow.
  const voters = allVoters.some(({ ready }) => ready) ? allVoters.filter(({ ready }) => ready) : allVoters
  const reports = await readFlagReports(store, allVoters.map(({ id }) => hexId(id)))
  const getReport = ({ id }: ObservedMember): EtcdFlags | undefined =>
    reports.ok ? new Map(Object.entries(reports.value.get(hexId(id)) ?? {})) : undefined
  const localUrls = listLocalUrls(members)
  const anonymous = createEtcdHttpClient({ ca }, localUrls)
  const authenticated = createEtcdHttpClient({ ca, cert, key }, localUrls)
  const observer: Observer = { anonymous, authenticated, canVerify: ca !== undefined }
  try {
    const observations = await Promise.all(voters.map(async voter => observeVoter(observer, voter, getReport(voter))))
    const clientTerms = { ...deriveClientTerms(observations), networkUrls: voters.flatMap(listNetworkUrls) }
    const flagsById = new Map(allVoters.map((voter): [MemberId, MemberAccessFlags] => {
      const flags = local?.get(voter.id)?.accessFlags
      if (flags !== undefined) return [voter.id, { member: voter.name, flags, isRecorded: false, isCurrent: true }]
      const reportOnly: FlagSources = { commandLine: new Map(), report: getReport(voter), startedAtMs: undefined }
      const sources = observations.find(observation => observation.voter === voter) ?? reportOnly
      return [voter.id, { member: voter.name, ...combineFlagSources(sources, clientTerms, Date.now()) }]
    }))
    return { clientTerms, differingTerms: findDifferingTerms(observations), flagsById }
  } finally {
    anonymous.close()
    authenticated.close()
  }
}

function listClientUrls ({ localUrl, clientUrls }: ObservedMember): string[] {
  const advertised = clientUrls.filter(url => /^https?:/.test(url) && URL.canParse(url))
  return [...new Set(localUrl === undefined ? advertised : [localUrl, ...advertised])].slice(0, MAX_URLS_PER_MEMBER)
}

/** Also tries the host of the peer URL, because many members advertise the wildcard address. */
function listNetworkUrls (voter: ObservedMember): string[] {
  const advertised = listClientUrls(voter).filter(url => !isLoopback(urlHost(url)))
  const onPeerHost = listHosts([primaryPeerUrl(voter)]).flatMap(host => advertised.map(url => replaceHost(url, host)))
  return [...new Set([...advertised, ...onPeerHost])]
}

/** Returns the URLs that lead to this voter. A loopback or wildcard URL may lead to any etcd on this host. */
function listOwnUrls (voter: ObservedMember): string[] {
  if (voter.localUrl !== undefined) return [voter.localUrl]
  const networkUrls = listNetworkUrls(voter).filter(url => !isWildcard(urlHost(url)))
  // A Status response proves that an advertised URL leads to this voter.
  return networkUrls.length === 0 && voter.status !== undefined ? listClientUrls(voter) : networkUrls
}

async function observeVoter (
  observer: Observer, voter: ObservedMember, report: EtcdFlags | undefined
): Promise<VoterObservation> {
  const urls = listClientUrls(voter)
  const [observations, servesV2, debugVars, metrics] = await Promise.all([
    Promise.all(urls.map(async url => observeUrl(observer, url))),
    observeV2(observer, voter, urls),
    fetchText(observer, voter, '/debug/vars'),
    report?.has(RECORDED_AT_FIELD) === true ? fetchText(observer, voter, '/metrics') : ''
  ])
  const commandLine = parseCommandLine(debugVars)
  const listenFlags = commandLine.has('listen-client-urls') ? ['listen-client-urls', 'listen-client-http-urls'] : []
  const listenUrls = listenFlags.flatMap(name => parseListenUrls(commandLine.get(name) ?? ''))
  const startedAtMs = parseStartTimeMs(metrics)
  return { voter, urls: observations, listenUrls, servesV2, commandLine, report, startedAtMs }
}

/** Returns the body of a voter's response, or an empty text if none of its URLs serves the path. */
async function fetchText (observer: Observer, voter: ObservedMember, path: string): Promise<string> {
  const payloads = await fetchPayloads(observer, listOwnUrls(voter), path)
  return payloads.find(({ status }) => status === 200)?.text ?? ''
}

async function fetchPayloads (observer: Observer, urls: readonly string[], path: string): Promise<Payload[]> {
  const responses = await Promise.all(urls.map(async url => observer.authenticated.get(url, path, READ_TIMEOUT_MS)))
  return responses.flatMap(response => trustedPayload(response, observer.canVerify) ?? [])
}

async function observeUrl ({ anonymous, canVerify }: Observer, url: string): Promise<UrlObservation> {
  const response = await anonymous.get(url, '/version', READ_TIMEOUT_MS)
  if (response === 'unidentified') return { url, outcome: 'certificate-required' }
  // With --listen-client-http-urls, this URL serves only gRPC, and the outcome is unknown.
  return { url, outcome: trustedPayload(response, canVerify)?.status === 200 ? 'served' : 'unknown' }
}

async function observeV2 (
  observer: Observer, member: ObservedMember, urls: readonly string[]
): Promise<boolean | undefined> {
  const version = parseVersion(member.version ?? '')
  if (version !== undefined && !mayServeV2(version)) return false
  // This path needs no login, even if the v2 API has authentication enabled.
  const statuses = (await fetchPayloads(observer, urls, '/v2/members')).map(({ status }) => status)
  if (statuses.includes(200)) return true
  return statuses.includes(404) ? false : undefined
}
