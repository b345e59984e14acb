/** Decides whether a new member of an attached cluster would serve clients on the same terms as the others. */
import { describeTerms, nameTerms, TERMS } from '../../../etcd/client-terms.ts'
import type { ClientTerms, ObservedTerms, Term } from '../../../etcd/client-terms.ts'
import { isFlagSet, toListenUrl } from '../../../etcd/flags.ts'
import { formatVersion, mayServeV2 } from '../../../etcd/version.ts'
import type { EtcdVersion } from '../../../etcd/version.ts'
import { formatUrl, isLoopback, urlHost, urlPort } from '../../../lib/net.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import type { MemberFile } from '../../state/member-file.ts'

export type TermsDecision =
  | { readonly kind: 'join', readonly warnings: readonly string[] }
  /** `flags` are the etcd flags that make the terms match. The message includes them. */
  | { readonly kind: 'refuse', readonly message: string, readonly flags: readonly string[] }

export interface ProspectiveMember extends Pick<MemberFile, 'peerUrl' | 'clientUrl' | 'isBehindNat'> {
  /** Lacks the certificates that a server will issue. */
  readonly config: MemberConfig
  /** Whether the certificates come from a server or from --cert-dir. Lockkeeper then requires client certificates. */
  readonly hasManagedTls: boolean
  readonly etcdVersion: EtcdVersion
}

/** The flags with which an operator decides each term. */
const DECIDING_FLAGS: Readonly<Record<Term, readonly string[]>> = {
  network: ['listen-client-urls'],
  loopback: ['listen-client-urls'],
  requiresCertificate: ['client-cert-auth', 'trusted-ca-file'],
  servesV2: ['enable-v2']
}

/** Refuses a member that would differ by default. A difference that the operator has asked for is only reported. */
export function decideClientTerms (observed: ObservedTerms, member: ProspectiveMember): TermsDecision {
  const { config, etcdVersion } = member
  // A member on loopback has no address at which to serve the network.
  const cluster: ClientTerms = isLoopback(urlHost(member.peerUrl)) ? { ...observed, network: 'none' } : observed
  const own = predictTerms(member)
  const isDecided = (term: Term): boolean => DECIDING_FLAGS[term].some(flag => config.extraFlags.values.has(flag))
  const willUseTls = usesTls(isDecided('network') ? own : cluster)
  const differing = TERMS.filter(term => own[term] !== cluster[term] && (term !== 'requiresCertificate' || willUseTls))
  const undecided = differing.filter(term => !isDecided(term))
  const comparison = `the other members serve clients ${describeTerms(cluster)}, but this one would serve them ` +
    describeTerms(own)

  if (undecided.length === 0) {
    const outcome = `This member serves clients ${describeTerms(own)}. To change that, pass etcd flags; see ` +
      '"Terms for clients" in docs/existing-etcd.md'
    const warnings = listDoubts(observed).map(doubt => `${doubt}. ${outcome}`)
    const hasDoubt = warnings.length > 0
    if (differing.length > 0 && !hasDoubt) warnings.push(`${comparison}, because of its etcd flags`)
    return { kind: 'join', warnings }
  }
  const flags = listMatchingFlags(cluster, undecided, member)
  const sentences = [`cannot join: ${comparison}`, ...listDoubts(observed).map(doubt => `Note that ${doubt}`)]
  if (undecided.includes('servesV2') && !mayServeV2(etcdVersion)) {
    sentences.push(`etcd ${formatVersion(etcdVersion)} has no v2 API, so first install the version that the other ` +
      'members run, and set LOCKKEEPER_ETCD_BINARY to its path')
  }
  sentences.push(`To match the other members, append: -- ${flags.map(quoteShellArg).join(' ')}`)
  return { kind: 'refuse', message: sentences.join('. '), flags }
}

function listDoubts ({ unobserved, disputed }: ObservedTerms): string[] {
  const doubts: string[] = []
  if (unobserved.length > 0) doubts.push(`it could not be observed ${nameTerms(unobserved)}`)
  if (disputed.length > 0) doubts.push(`the other members differ in ${nameTerms(disputed)}`)
  return doubts.map(doubt => `${doubt}, so the more closed side was assumed`)
}

function usesTls ({ network, loopback }: ClientTerms): boolean {
  return network === 'https' || loopback === 'https'
}

/** Returns the terms on which etcd will serve clients. Of several URLs, the most open one counts. */
function predictTerms ({ config, hasManagedTls }: ProspectiveMember): ClientTerms {
  const { listenClientUrls, extraFlags: { values } } = config
  const urls = listenClientUrls.filter(url => /^https?:/.test(url) && URL.canParse(url))
  const remoteUrls = urls.filter(url => !isLoopback(urlHost(url)))
  const localUrls = urls.filter(url => isLoopback(urlHost(url)))
  const mostOpen = (some: readonly string[]): 'http' | 'https' =>
    some.some(url => url.startsWith('http:')) ? 'http' : 'https'

  const hasCertAuth = values.has('client-cert-auth') ? isFlagSet(values, 'client-cert-auth') : hasManagedTls
  // etcd requires a certificate as soon as it has a trusted CA (`TLSInfo.ServerConfig`, 3.4 to 3.7).
  const hasTrustedCa = values.has('trusted-ca-file') ? values.get('trusted-ca-file') !== '' : hasManagedTls
  return {
    network: remoteUrls.length === 0 ? 'none' : mostOpen(remoteUrls),
    loopback: mostOpen(localUrls.length === 0 ? remoteUrls : localUrls),
    requiresCertificate: hasCertAuth || hasTrustedCa,
    servesV2: isFlagSet(values, 'enable-v2')
  }
}

function listMatchingFlags (cluster: ClientTerms, terms: readonly Term[], member: ProspectiveMember): string[] {
  const flags: string[] = []
  if (terms.includes('network') || terms.includes('loopback')) flags.push(...listUrlFlags(cluster, member))
  if (terms.includes('requiresCertificate')) {
    const caFile = cluster.requiresCertificate ? 'CA_FILE' : ''
    flags.push(`--client-cert-auth=${String(cluster.requiresCertificate)}`, `--trusted-ca-file=${caFile}`)
  }
  if (terms.includes('servesV2')) flags.push('--enable-v2=true')
  return flags
}

function listUrlFlags ({ network, loopback }: ClientTerms, member: ProspectiveMember): string[] {
  const port = urlPort(member.clientUrl)
  const loopbackUrl = formatUrl(loopback, '127.0.0.1', port)
  if (network === 'none') return [`--listen-client-urls=${loopbackUrl}`]
  const listenUrl = toListenUrl(formatUrl(network, urlHost(member.peerUrl), port), member.isBehindNat === true)
  // The wildcard address includes loopback. The advertised URL follows from this flag; see `buildMemberConfig`.
  const isWildcard = urlHost(listenUrl) === '0.0.0.0'
  return [`--listen-client-urls=${isWildcard ? listenUrl : `${listenUrl},${loopbackUrl}`}`]
}
