/** Observes the terms on which the members serve clients. Their flags are often invisible, so this sends requests. */
import type { ObservedMember } from '../../admission/rules/types.ts'
import { isPending, primaryPeerUrl } from '../../lib/etcd.ts'
import { isLoopback, listHosts, replaceHost, urlHost } from '../../lib/net.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import { deriveClientTerms } from '../client-terms.ts'
import type { MemberObservation, ObservedTerms, UrlObservation } from '../client-terms.ts'
import { mayServeV2, parseVersion } from '../version.ts'
import { createEtcdHttpClient, trustedPayload } from './http-client.ts'
import type { EtcdHttpResult } from './http-client.ts'
import { MAX_URLS_PER_MEMBER } from './member-clients.ts'

/** Keeps the load on etcd independent of the number of joiners. etcd logs each connection that it rejects. */
const CACHE_TTL_MS = 10_000

type Get = (url: string, path: string) => Promise<EtcdHttpResult>

interface Observer {
  readonly getAnonymously: Get
  readonly getWithCertificate: Get
  /** False if this host is attached over plain HTTP, and so has no CA. */
  readonly canVerify: boolean
}

export interface ClientTermsReport extends ObservedTerms {
  /** Where the voters may serve other hosts. A server on a member's own host cannot confirm that, but a joiner can. */
  readonly networkUrls: readonly string[]
}

export type ClientTermsReader = (members: readonly ObservedMember[]) => Promise<ClientTermsReport>

/** Creates a function like {@link observeClientTerms} that caches its result. */
export function createClientTermsReader (getCredentials: () => ClientCredentials): ClientTermsReader {
  let cached: { readonly terms: Promise<ClientTermsReport>, readonly expiresAtMs: number } | undefined
  return async members => {
    if (cached === undefined || performance.now() > cached.expiresAtMs) {
      cached = { terms: observeClientTerms(members, getCredentials()), expiresAtMs: performance.now() + CACHE_TTL_MS }
    }
    return cached.terms
  }
}

/**
 * Returns the terms of the voters among `members`. Learners are ignored, because a joiner can advertise any URL.
 * @param credentials those for etcd's client port. No password is sent.
 */
export async function observeClientTerms (
  members: readonly ObservedMember[], { ca, cert, key }: ClientCredentials
): Promise<ClientTermsReport> {
  const allVoters = members.filter(member => !isPending(member))
  // A voter that is down would only delay the result. If all have missed a probe, they are merely slow.
  const voters = allVoters.some(({ ready }) => ready) ? allVoters.filter(({ ready }) => ready) : allVoters
  const anonymous = createEtcdHttpClient({ ca })
  const authenticated = createEtcdHttpClient({ ca, cert, key })
  const observer: Observer = {
    getAnonymously: async (url, path) => anonymous.get(url, path, READ_TIMEOUT_MS),
    getWithCertificate: async (url, path) => authenticated.get(url, path, READ_TIMEOUT_MS),
    canVerify: ca !== undefined
  }
  try {
    const observations = await Promise.all(voters.map(async voter => observeMember(observer, voter)))
    return { ...deriveClientTerms(observations), networkUrls: voters.flatMap(listNetworkUrls) }
  } finally {
    anonymous.close()
    authenticated.close()
  }
}

function listClientUrls ({ localUrl, clientUrls }: ObservedMember): string[] {
  const known = new Set(localUrl === undefined ? clientUrls : [localUrl, ...clientUrls])
  return [...known].filter(url => /^https?:/.test(url) && URL.canParse(url)).slice(0, MAX_URLS_PER_MEMBER)
}

/** Also tries the host of the peer URL, because many members advertise the wildcard address. */
function listNetworkUrls (voter: ObservedMember): string[] {
  const advertised = listClientUrls(voter).filter(url => !isLoopback(urlHost(url)))
  const onPeerHost = listHosts([primaryPeerUrl(voter)]).flatMap(host => advertised.map(url => replaceHost(url, host)))
  return [...new Set([...advertised, ...onPeerHost])]
}

async function observeMember (observer: Observer, member: ObservedMember): Promise<MemberObservation> {
  const urls = listClientUrls(member)
  const [observations, servesV2] = await Promise.all([
    Promise.all(urls.map(async url => observeUrl(observer, url))),
    observeV2(observer, member, urls)
  ])
  return { urls: observations, servesV2 }
}

async function observeUrl ({ getAnonymously, canVerify }: Observer, url: string): Promise<UrlObservation> {
  const response = await getAnonymously(url, '/version')
  if (response === 'unidentified') return { url, outcome: 'certificate-required' }
  // With --listen-client-http-urls, this URL serves only gRPC, and the outcome is unknown.
  return { url, outcome: trustedPayload(response, canVerify)?.status === 200 ? 'served' : 'unknown' }
}

async function observeV2 (
  { getWithCertificate, canVerify }: Observer, member: ObservedMember, urls: readonly string[]
): Promise<boolean | undefined> {
  const version = parseVersion(member.version ?? '')
  if (version !== undefined && !mayServeV2(version)) return false
  // This path needs no login, even if the v2 API has authentication enabled.
  const responses = await Promise.all(urls.map(async url => getWithCertificate(url, '/v2/members')))
  const statuses = responses.map(response => trustedPayload(response, canVerify)?.status)
  if (statuses.includes(200)) return true
  return statuses.includes(404) ? false : undefined
}
