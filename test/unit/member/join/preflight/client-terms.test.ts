import t from 'tap'
import type { ObservedTerms } from '../../../../../src/etcd/client-terms.ts'
import { parseVersion } from '../../../../../src/etcd/version.ts'
import { buildMemberConfig, parseExtraFlags } from '../../../../../src/member/etcd/config.ts'
import { formatClientUrl } from '../../../../../src/member/etcd/urls.ts'
import { decideClientTerms } from '../../../../../src/member/join/preflight/client-terms.ts'
import type { TermsDecision } from '../../../../../src/member/join/preflight/client-terms.ts'
import { confirmNetworkAccess } from '../../../../../src/member/join/preflight/network-access.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'

const MUTUAL: ObservedTerms = {
  network: 'https', loopback: 'https', requiresCertificate: true, servesV2: false, unobserved: [], disputed: []
}
const TLS: ObservedTerms = { ...MUTUAL, requiresCertificate: false }
const OPEN: ObservedTerms = { ...MUTUAL, network: 'http', loopback: 'http' }
const PLAIN_PEER = 'http://10.0.0.2:2380'
const TLS_PEER = 'https://10.0.0.2:2380'
const OWN_CERTIFICATE = ['--listen-client-urls=https://0.0.0.0:2379', '--cert-file=c', '--key-file=k']

function decide (
  cluster: ObservedTerms, peerUrl: string, flags: readonly string[] = [], { hasManagedTls = true, etcd = '3.5.33' } = {}
): TermsDecision {
  const clientUrl = formatClientUrl(peerUrl, peerUrl.startsWith(`${cluster.network}:`), 2379)
  const member = { phase: 'intended', node: 'm2', peerUrl, clientUrl } as const
  const context = { memberDir: new MemberDir('/var/lib/m2'), extraFlags: parseExtraFlags(flags) }
  const config = buildMemberConfig(context, member, undefined)
  return decideClientTerms(cluster, { ...member, config, hasManagedTls, etcdVersion: parseVersion(etcd)! })
}

t.test('joins if the defaults match, and otherwise names the flags that make them match', async t => {
  const cases: Record<string, readonly [ObservedTerms, peerUrl: string, flags: string]> = {
    'mutual TLS on both ports': [MUTUAL, TLS_PEER, ''],
    'plain HTTP on both ports': [OPEN, PLAIN_PEER, ''],
    'mutual TLS on loopback only': [{ ...MUTUAL, network: 'none' }, TLS_PEER, ''],
    'plain HTTP on loopback only': [{ ...OPEN, network: 'none' }, PLAIN_PEER, ''],
    'peers on loopback': [OPEN, 'http://127.0.0.1:2380', ''],
    'mutual TLS with plain peers':
      [MUTUAL, PLAIN_PEER, '--listen-client-urls=https://10.0.0.2:2379,https://127.0.0.1:2379'],
    'the same on loopback only':
      [{ ...MUTUAL, network: 'none' }, PLAIN_PEER, '--listen-client-urls=https://127.0.0.1:2379'],
    'the same with a host name': [MUTUAL, 'http://m2.example:2380', '--listen-client-urls=https://0.0.0.0:2379'],
    'plain clients with TLS peers': [OPEN, TLS_PEER, '--listen-client-urls=http://10.0.0.2:2379,http://127.0.0.1:2379'],
    'TLS without a client certificate': [TLS, TLS_PEER, '--client-cert-auth=false --trusted-ca-file='],
    'the same with plain peers': [TLS, PLAIN_PEER,
      '--listen-client-urls=https://10.0.0.2:2379,https://127.0.0.1:2379 --client-cert-auth=false --trusted-ca-file='],
    'plain HTTP on loopback beside TLS':
      [{ ...MUTUAL, loopback: 'http' }, TLS_PEER, '--listen-client-urls=https://10.0.0.2:2379,http://127.0.0.1:2379'],
    'the v2 API': [{ ...OPEN, servesV2: true }, PLAIN_PEER, '--enable-v2=true']
  }
  for (const [name, [cluster, peerUrl, expected]] of Object.entries(cases)) {
    const decision = decide(cluster, peerUrl)
    const flags = decision.kind === 'refuse' ? decision.flags : []
    t.equal(flags.join(' '), expected, name)
    t.strictSame(decide(cluster, peerUrl, flags), { kind: 'join', warnings: [] }, `${name}, with those flags`)
  }
})

t.test('explicit flags are the operator\'s decision, and a difference is only reported', async t => {
  const warning = { kind: 'join', warnings: [/over mutual TLS, but this one .* over plain HTTP, because of its/] }
  t.match(decide(MUTUAL, PLAIN_PEER, ['--listen-client-urls=http://0.0.0.0:2379']), warning)
  t.match(decide(TLS, TLS_PEER, ['--client-cert-auth=false']), { warnings: [/this one .* over mutual TLS/] },
    'a trusted CA alone makes etcd require a certificate')
})

t.test('a flag for one term does not decide another', async t => {
  t.match(decide(MUTUAL, PLAIN_PEER, OWN_CERTIFICATE, { hasManagedTls: false }),
    { kind: 'refuse', flags: ['--client-cert-auth=true', '--trusted-ca-file=CA_FILE'] })
  t.strictSame(decide(TLS, PLAIN_PEER, OWN_CERTIFICATE, { hasManagedTls: false }), { kind: 'join', warnings: [] })
  t.match(decide({ ...TLS, servesV2: true }, TLS_PEER, ['--enable-v2']), { kind: 'refuse', flags: { length: 2 } })
})

t.test('warns if a term was assumed', async t => {
  t.match(decide({ ...MUTUAL, unobserved: ['requiresCertificate'] }, TLS_PEER),
    { kind: 'join', warnings: [/not be observed whether clients need a certificate/] })
  t.match(decide({ ...OPEN, network: 'none', disputed: ['network'] }, PLAIN_PEER),
    { kind: 'join', warnings: [/members differ .* only on loopback/] })
})

t.test('asks for an older etcd if the cluster serves the v2 API', async t => {
  t.match(decide({ ...OPEN, servesV2: true }, PLAIN_PEER, [], { etcd: '3.6.17' }), { message: /3.6.17 has no v2 API/ })
})

t.test('serves the network without a certificate only if a voter serves the joiner\'s own host', async t => {
  const cases: Record<string, readonly [ObservedTerms, servedUrl: string, expected: string]> = {
    'plain HTTP': [OPEN, 'http://m1:2379', 'http'],
    'plain HTTP that only the server reaches': [OPEN, '', 'none'],
    'TLS': [TLS, 'https://m1:2379', 'https'],
    'TLS that only the server reaches': [TLS, '', 'none'],
    'a response with the other scheme': [OPEN, 'https://m1:2379', 'none'],
    'mutual TLS behind a firewall': [MUTUAL, '', 'https']
  }
  const networkUrls = ['http://m1:2379', 'https://m1:2379']
  for (const [name, [terms, servedUrl, network]] of Object.entries(cases)) {
    const unobserved = network === 'none' ? ['network'] : []
    const confirmed = await confirmNetworkAccess({ ...terms, networkUrls }, async url => url === servedUrl)
    t.strictSame(confirmed, { ...terms, network, unobserved }, name)
  }
})
