/** Compares the terms on which a new member would serve clients with those that were observed of the others. */
import { asksForCertificate, parseListenUrls, pickAccessFlags } from '../../../etcd/access-flags.ts'
import { describeTerms, nameTerms, TERMS } from '../../../etcd/client-terms.ts'
import type { ClientTerms, ObservedTerms, Term } from '../../../etcd/client-terms.ts'
import { isFlagSet } from '../../../etcd/flags.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'
import { formatVersion, mayServeV2 } from '../../../etcd/version.ts'
import { formatUrl, isLoopback, urlHost, urlPort } from '../../../lib/net.ts'
import { renderFlags } from '../../etcd/config.ts'
import type { Comparison, ProspectiveMember } from './comparison.ts'
import { chooseClientListeners } from './listeners.ts'

/** The flags with which an operator decides each term. */
const DECIDING_FLAGS: Readonly<Record<Term, readonly string[]>> = {
  network: ['listen-client-urls'],
  loopback: ['listen-client-urls'],
  requiresCertificate: ['client-cert-auth', 'trusted-ca-file'],
  servesV2: ['enable-v2']
}

/** Compares every term, and returns the flags that remove the differences. */
export function compareClientTerms (observed: ObservedTerms, member: ProspectiveMember): Comparison {
  const { config, etcdVersion } = member
  // A member on loopback has no address at which to serve the network.
  const cluster: ObservedTerms = isLoopback(urlHost(member.peerUrl))
    ? { ...observed, network: 'none', unobserved: observed.unobserved.filter(term => term !== 'network') }
    : observed
  const own = predictTerms(member, config.listenClientHttpUrls)
  // Separate HTTP listeners are always the operator's choice.
  const withoutHttpUrls = predictTerms(member, [])
  const isDecided = (term: Term): boolean => DECIDING_FLAGS[term].some(flag => config.extraFlags.values.has(flag))
  const willUseTls = usesTls(isDecided('network') ? own : cluster)
  const differing = TERMS.filter(term => own[term] !== cluster[term] && (term !== 'requiresCertificate' || willUseTls))
  const undecided = differing.filter(term => !isDecided(term) && withoutHttpUrls[term] !== cluster[term])
  const comparison = `the other members serve clients ${describeTerms(cluster)}, but this one would serve them ` +
    describeTerms(own)

  if (undecided.length === 0) {
    const change = own.network === 'none'
      ? 'If clients on other hosts need it, add this host\'s address with the etcd flag --listen-client-urls'
      : 'To change that, pass etcd flags'
    const outcome = `This member serves clients ${describeTerms(own)}. ${change}; see "Terms for clients" in ` +
      'docs/existing-etcd.md'
    const messages = listDoubts(cluster).map(doubt => `${doubt}. ${outcome}`)
    const hasDoubt = messages.length > 0
    if (differing.length > 0 && !hasDoubt) messages.push(`${comparison}, because of its etcd flags`)
    const warnings = messages.map(message => ({ code: 'ClientTermsDiffer', message } as const))
    return { differences: [], remedy: new Map(), warnings }
  }
  const sentences = [comparison, ...listDoubts(cluster).map(doubt => `Note that ${doubt}`)]
  if (undecided.includes('servesV2') && !mayServeV2(etcdVersion)) {
    sentences.push(`etcd ${formatVersion(etcdVersion)} has no v2 API, so first install the version that the other ` +
      'members run, and set LOCKKEEPER_ETCD_BINARY to its path')
  }
  return { differences: [sentences.join('. ')], remedy: chooseFlags(cluster, undecided, member), warnings: [] }
}

function listDoubts ({ unobserved, disputed }: ObservedTerms): string[] {
  const doubts: string[] = []
  if (unobserved.length > 0) doubts.push(`it could not be observed ${nameTerms(unobserved)}`)
  if (disputed.length > 0) doubts.push(`the listeners of the other members differ in ${nameTerms(disputed)}`)
  return doubts.map(doubt => `${doubt}, so the more closed side was assumed`)
}

function usesTls ({ network, loopback }: ClientTerms): boolean {
  return network === 'https' || loopback === 'https'
}

/** Returns the terms on which etcd will serve clients. Of several URLs, the most open one counts. */
function predictTerms ({ config }: ProspectiveMember, httpUrls: readonly string[]): ClientTerms {
  const flags = renderFlags(config)
  // Without the listen URLs, the other flags show what TLS would require, should the remedy turn it on.
  const { 'listen-client-urls': listenUrls = '', ...tlsFlags } = pickAccessFlags(flags)
  const urls = [listenUrls, ...httpUrls].flatMap(parseListenUrls)
  const remoteUrls = urls.filter(url => !isLoopback(urlHost(url)))
  const localUrls = urls.filter(url => isLoopback(urlHost(url)))
  const mostOpen = (some: readonly string[]): 'http' | 'https' =>
    some.some(url => url.startsWith('http:')) ? 'http' : 'https'
  return {
    network: remoteUrls.length === 0 ? 'none' : mostOpen(remoteUrls),
    loopback: mostOpen(localUrls.length === 0 ? remoteUrls : localUrls),
    requiresCertificate: asksForCertificate(tlsFlags, 'client'),
    servesV2: isFlagSet(flags, 'enable-v2')
  }
}

function chooseFlags (cluster: ClientTerms, terms: readonly Term[], member: ProspectiveMember): EtcdFlags {
  const differsInListeners = terms.includes('network') || terms.includes('loopback')
  const flags = new Map(differsInListeners ? chooseListeners(cluster, member) : [])
  if (terms.includes('requiresCertificate')) {
    flags.set('client-cert-auth', String(cluster.requiresCertificate))
    flags.set('trusted-ca-file', cluster.requiresCertificate ? 'CA_FILE' : '')
  }
  if (terms.includes('servesV2')) flags.set('enable-v2', 'true')
  return flags
}

function chooseListeners ({ network, loopback }: ClientTerms, member: ProspectiveMember): EtcdFlags {
  const port = urlPort(member.clientUrl)
  if (network === 'none') return new Map([['listen-client-urls', formatUrl(loopback, '127.0.0.1', port)]])
  return chooseClientListeners(member, network, loopback)
}
