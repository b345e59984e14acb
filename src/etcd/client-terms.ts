/** The terms on which a cluster serves its clients, derived from what its members were observed to do. */
import { isLoopback, isTlsUrl, urlHost } from '../lib/net.ts'

export type Scheme = 'https' | 'http'

export interface ClientTerms {
  /** How other hosts connect. `none` means that they cannot. */
  readonly network: Scheme | 'none'
  /** How processes on a member's own host connect. */
  readonly loopback: Scheme
  /** Whether a client must present a certificate. It applies only to HTTPS. */
  readonly requiresCertificate: boolean
  /** Whether the v2 API is served, which etcd 3.6 has dropped. */
  readonly servesV2: boolean
}

export const TERMS = ['network', 'loopback', 'requiresCertificate', 'servesV2'] as const
export type Term = typeof TERMS[number]

/** A cluster's terms. A term that is `unobserved` or `disputed` has the more closed value. */
export interface ObservedTerms extends ClientTerms {
  readonly unobserved: readonly Term[]
  /** The terms in which any two of the members' URLs differ. */
  readonly disputed: readonly Term[]
}

/** The outcome of a request without credentials to a client URL. */
export interface UrlObservation {
  readonly url: string
  readonly outcome: 'served' | 'certificate-required' | 'unknown'
}

export interface MemberObservation {
  /** The member's HTTP and HTTPS client URLs, and the local URL or socket at which this host is attached. */
  readonly urls: readonly UrlObservation[]
  /** The client URLs on which it listens, if its command line shows them. */
  readonly listenUrls?: readonly string[]
  /** Undefined if it is unknown. */
  readonly servesV2: boolean | undefined
}

/** The values of each term, from the most closed to the most open. */
const VALUES: { readonly [T in Term]: ReadonlyArray<ClientTerms[T]> } = {
  network: ['none', 'https', 'http'],
  loopback: ['https', 'http'],
  requiresCertificate: [true, false],
  servesV2: [false, true]
}

/** Returns the terms that the members share. Nothing is taken to be open unless a member has shown it. */
export function deriveClientTerms (members: readonly MemberObservation[]): ObservedTerms {
  const urls = members.flatMap(member => member.urls)
  const seen = listSeenValues(members)
  const mostClosed = <T extends Term>(term: T): ClientTerms[T] | undefined =>
    VALUES[term].find(value => seen[term].includes(value))

  const network = mostClosed('network') ?? 'none'
  const hasTls = urls.some(usesTls)
  const isAllPlain = urls.length > 0 && !hasTls
  const terms: ClientTerms = {
    network,
    // Members rarely advertise their loopback URL. A local process can use the other URL too, so this opens nothing.
    loopback: mostClosed('loopback') ?? (isAllPlain ? 'http' : 'https'),
    requiresCertificate: mostClosed('requiresCertificate') ?? true,
    servesV2: mostClosed('servesV2') ?? false
  }
  const isExpected = (term: Term): boolean => term !== 'loopback' && (term !== 'requiresCertificate' || hasTls)
  const isUnobserved = (term: Term): boolean =>
    seen[term].length === 0 || (term === 'network' && members.every(merelyAdvertisesLoopback))
  return {
    ...terms,
    unobserved: TERMS.filter(term => isExpected(term) && isUnobserved(term)),
    disputed: TERMS.filter(term => new Set<unknown>(seen[term]).size > 1)
  }
}

/** Such a member may serve the network all the same, as when only its listen URLs were changed from the default. */
function merelyAdvertisesLoopback ({ urls, listenUrls = [] }: MemberObservation): boolean {
  return listenUrls.length === 0 && urls.every(isOnLoopback)
}

/** Returns the terms in which one member differs from another. Differences between a member's own URLs do not count. */
export function findDifferingTerms (members: readonly MemberObservation[]): Term[] {
  const seen = members.map(member => listSeenValues([member]))
  return TERMS.filter(term => {
    const known = seen.map(values => [...new Set(values[term].map(String))].sort().join()).filter(text => text !== '')
    return new Set(known).size > 1
  })
}

function listSeenValues (members: readonly MemberObservation[]): typeof VALUES {
  const responses = members.flatMap(({ urls }) => urls).filter(({ outcome }) => outcome !== 'unknown')
  return {
    network: members.flatMap(listNetworkSchemes),
    loopback: listSchemes(members.flatMap(listListeners).filter(isOnLoopback)),
    requiresCertificate: responses.filter(usesTls).map(({ outcome }) => outcome === 'certificate-required'),
    servesV2: members.flatMap(({ servesV2 }) => servesV2 ?? [])
  }
}

/** The listen URLs replace the advertised ones, which only suggest where a member listens. */
function listListeners ({ urls, listenUrls = [] }: MemberObservation): readonly UrlObservation[] {
  return listenUrls.length === 0 ? urls : listenUrls.map(url => ({ url, outcome: 'served' }))
}

function listNetworkSchemes (member: MemberObservation): Array<ClientTerms['network']> {
  const remote = listListeners(member).filter(observation => !isOnLoopback(observation))
  return remote.length === 0 ? ['none'] : listSchemes(remote)
}

/** A member may advertise a URL at which it does not listen. So plain HTTP counts only if it was served. */
function listSchemes (urls: readonly UrlObservation[]): Scheme[] {
  return urls.flatMap((observation): Scheme[] => {
    if (usesTls(observation)) return ['https']
    return observation.outcome === 'served' ? ['http'] : []
  })
}

function usesTls ({ url }: UrlObservation): boolean {
  return isTlsUrl(url)
}

function isOnLoopback ({ url }: UrlObservation): boolean {
  return isLoopback(urlHost(url))
}

const TERM_NAMES: Readonly<Record<Term, string>> = {
  network: 'whether and how other hosts can connect',
  loopback: 'the scheme on loopback',
  requiresCertificate: 'whether clients need a certificate',
  servesV2: 'whether the v2 API is served'
}

/** Names some terms, for a message. */
export function nameTerms (terms: readonly Term[]): string {
  return terms.map(term => TERM_NAMES[term]).join(', and ')
}

/** Describes how clients are served. The result follows the words "serves clients". */
export function describeTerms ({ network, loopback, requiresCertificate, servesV2 }: ClientTerms): string {
  const describeScheme = (scheme: Scheme): string => {
    if (scheme === 'http') return 'over plain HTTP'
    return requiresCertificate ? 'over mutual TLS' : 'over TLS without a client certificate'
  }
  const clauses = network === 'none'
    ? [`only on loopback, ${describeScheme(loopback)}`]
    : [`on the network ${describeScheme(network)}`]
  if (network !== 'none' && loopback !== network) clauses.push(`on loopback ${describeScheme(loopback)}`)
  if (servesV2) clauses.push('with the v2 API')
  return clauses.join(' and ')
}
