import t from 'tap'
import { CERTIFICATE_RESTRICTIONS } from '../../../../../src/config/settings.ts'
import { COMPARED_FLAGS, completeAccessFlags, pickAccessFlags } from '../../../../../src/etcd/access-flags.ts'
import type { MemberAccessFlags } from '../../../../../src/etcd/access-flags.ts'
import type { ObservedTerms } from '../../../../../src/etcd/client-terms.ts'
import { parseFlags } from '../../../../../src/etcd/flags.ts'
import { parseVersion } from '../../../../../src/etcd/version.ts'
import { buildMemberConfig, describeOpenWildcards, parseExtraFlags } from '../../../../../src/member/etcd/config.ts'
import { formatClientUrl } from '../../../../../src/member/etcd/urls.ts'
import { findMoveBlocker } from '../../../../../src/member/join/address-change.ts'
import { decideAccess } from '../../../../../src/member/join/preflight/access.ts'
import type { AccessDecision } from '../../../../../src/member/join/preflight/access.ts'
import type { ProspectiveMember } from '../../../../../src/member/join/preflight/comparison.ts'
import { confirmNetworkAccess, selectFacingAddresses } from '../../../../../src/member/join/preflight/network-access.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import type { LocalMember } from '../../../../../src/member/storage/local-member.ts'
import type { ExistingData } from '../../../../../src/platforms/systemd/preflight/data.ts'
import { checkListeners } from '../../../../../src/platforms/systemd/preflight/join.ts'

const MUTUAL: ObservedTerms = {
  network: 'https', loopback: 'https', requiresCertificate: true, servesV2: false, unobserved: [], disputed: []
}
const TLS: ObservedTerms = { ...MUTUAL, requiresCertificate: false }
const OPEN: ObservedTerms = { ...MUTUAL, network: 'http', loopback: 'http' }
const PLAIN_PEER = 'http://10.0.0.2:2380'
const TLS_PEER = 'https://10.0.0.2:2380'
const OWN_CERTIFICATE = ['--listen-client-urls=https://0.0.0.0:2379', '--cert-file=c', '--key-file=k']

const PAIR = { cert: 'own.crt', key: 'own.key' }
const JOINS = { kind: 'join', warnings: [] }

const EXPOSED = { isRecorded: false, isCurrent: true }
const ADDRESSES = { ofPeerUrl: ['10.0.0.2'], client: ['10.0.0.2'], peer: ['10.0.0.2'] }

interface Options extends Partial<ProspectiveMember> {
  readonly members?: readonly MemberAccessFlags[]
  /** The setting `required-access-flags`, or null if it is unset. */
  readonly required?: readonly string[] | null
  readonly hasManagedTls?: boolean
  readonly etcd?: string
}

function decide (
  terms: ObservedTerms, peerUrl: string, flags: readonly string[] = [],
  { members = [], required = [], hasManagedTls = true, etcd = '3.5.33', ...overrides }: Options = {}
): AccessDecision {
  const clientUrl = formatClientUrl(peerUrl, peerUrl.startsWith(`${terms.network}:`), 2379)
  const member = { phase: 'intended', node: 'm2', peerUrl, clientUrl } as const
  const context = { memberDir: new MemberDir('/var/lib/m2'), extraFlags: parseExtraFlags(flags) }
  const tls = hasManagedTls ? { ca: 'ca.crt', server: PAIR, peer: PAIR } : undefined
  const config = buildMemberConfig(context, member, tls)
  const etcdVersion = parseVersion(etcd)!
  const host = { addresses: ADDRESSES, hasExplicitPeerUrl: false, hasIssuedCertificates: false, ...overrides }
  return decideAccess({ terms, members, requiredFlags: required ?? undefined }, {
    ...member, config, etcdVersion, ...host
  })
}

/** Returns the decision about a cluster whose flags are hidden, with only the text of the warnings about its terms. */
function decideByTerms (...args: Parameters<typeof decide>) {
  const decision = decide(...args)
  if (decision.kind === 'refuse') return decision
  const warnings = decision.warnings.filter(({ code }) => code !== 'AccessFlagsUnknown')
  return { ...decision, warnings: warnings.map(({ message }) => message) }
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
    'the same with a host name': [MUTUAL, 'http://m2.example:2380',
      '--listen-client-urls=https://10.0.0.2:2379,https://127.0.0.1:2379 ' +
      '--advertise-client-urls=https://m2.example:2379 --listen-peer-urls=http://10.0.0.2:2380'],
    'mutual TLS on both ports with a host name': [MUTUAL, 'https://m2.example:2380', ''],
    'plain clients with TLS peers': [OPEN, TLS_PEER, '--listen-client-urls=http://10.0.0.2:2379,http://127.0.0.1:2379'],
    'TLS without a client certificate': [TLS, TLS_PEER, '--client-cert-auth=false --trusted-ca-file='],
    'the same with plain peers': [TLS, PLAIN_PEER,
      '--listen-client-urls=https://10.0.0.2:2379,https://127.0.0.1:2379 --client-cert-auth=false --trusted-ca-file='],
    'plain HTTP on loopback beside TLS':
      [{ ...MUTUAL, loopback: 'http' }, TLS_PEER, '--listen-client-urls=https://10.0.0.2:2379,http://127.0.0.1:2379'],
    'the same beside a wildcard listener': [{ ...MUTUAL, loopback: 'http' }, 'https://m2:2380',
      '--listen-client-urls=https://10.0.0.2:2379,http://127.0.0.1:2379 --advertise-client-urls=https://m2:2379'],
    'the v2 API': [{ ...OPEN, servesV2: true }, PLAIN_PEER, '--enable-v2=true']
  }
  for (const [name, [cluster, peerUrl, expected]] of Object.entries(cases)) {
    const decision = decideByTerms(cluster, peerUrl)
    const flags = decision.kind === 'refuse' ? decision.flags : []
    t.equal(flags.join(' '), expected, name)
    t.strictSame(decideByTerms(cluster, peerUrl, flags), JOINS, `${name}, with those flags`)
  }
})

t.test('explicit flags are the operator\'s decision, and a difference is only reported', async t => {
  const warning = { kind: 'join', warnings: [/over mutual TLS, but this one .* over plain HTTP, because of its/] }
  t.match(decideByTerms(MUTUAL, PLAIN_PEER, ['--listen-client-urls=http://0.0.0.0:2379']), warning)
  t.match(decideByTerms(TLS, TLS_PEER, ['--client-cert-auth=false']), { warnings: [/this one .* over mutual TLS/] },
    'a trusted CA alone makes etcd require a certificate')
})

t.test('a flag for one term does not decide another', async t => {
  t.match(decideByTerms(MUTUAL, PLAIN_PEER, OWN_CERTIFICATE, { hasManagedTls: false }),
    { kind: 'refuse', flags: ['--client-cert-auth=true', '--trusted-ca-file=CA_FILE'] })
  t.strictSame(decideByTerms(TLS, PLAIN_PEER, OWN_CERTIFICATE, { hasManagedTls: false }), JOINS)
  t.match(decideByTerms({ ...TLS, servesV2: true }, TLS_PEER, ['--enable-v2']),
    { kind: 'refuse', flags: { length: 2 } })
})

t.test('warns if a term was assumed', async t => {
  t.match(decideByTerms({ ...MUTUAL, unobserved: ['requiresCertificate'] }, TLS_PEER),
    { kind: 'join', warnings: [/not be observed whether clients need a certificate/] })
  t.match(decideByTerms({ ...OPEN, network: 'none', disputed: ['network'] }, PLAIN_PEER),
    { kind: 'join', warnings: [/members differ .* only on loopback/] })
})

t.test('asks for an older etcd if the cluster serves the v2 API', async t => {
  t.match(decideByTerms({ ...OPEN, servesV2: true }, PLAIN_PEER, [], { etcd: '3.6.17' }),
    { message: /3.6.17 has no v2 API/ })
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
    t.strictSame(confirmed.terms, { ...terms, network, unobserved }, name)
  }
})

const PRIVATE = '--listen-client-urls=http://10.0.0.1:2379 --listen-peer-urls=http://10.0.0.1:2380'
const COMPOSE = '--listen-client-urls=http://0.0.0.0:2379 --listen-peer-urls=http://[::]:2380'
const KUBEADM = '--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 ' +
  '--listen-peer-urls=https://10.0.0.1:2380 --listen-metrics-urls=http://127.0.0.1:2381 ' +
  '--cert-file=server.crt --key-file=server.key --trusted-ca-file=etcd/ca.crt --client-cert-auth=true ' +
  '--peer-cert-file=peer.crt --peer-key-file=peer.key --peer-trusted-ca-file=etcd/ca.crt --peer-client-cert-auth=true'
const NAMED_PEER = 'http://db2:2380'
const NARROWED = '--listen-client-urls=http://10.0.0.2:2379,http://127.0.0.1:2379 ' +
  '--advertise-client-urls=http://db2:2379 --listen-peer-urls=http://10.0.0.2:2380'

function withMembers (...commandLines: string[]): { members: MemberAccessFlags[] } {
  const flags = commandLines.map(line => completeAccessFlags(parseFlags(line.split(' '))))
  return { members: flags.map((flags, index) => ({ member: `old${index + 1}`, flags, ...EXPOSED })) }
}

t.test('refuses a difference in any access flag, and joins with the flags that it prints', async t => {
  const copied = [
    '--client-cert-auth=false', '--client-crl-file=/crl', '--client-cert-allowed-hostname=app', '--peer-crl-file=/crl',
    '--peer-cert-allowed-cn=b,a', '--peer-cert-allowed-hostname=peer', '--cipher-suites=B,A', '--cors=http://app:80',
    '--tls-min-version=TLS1.3', '--tls-max-version=TLS1.2', '--auth-token=jwt,priv-key=/key,sign-method=RS256',
    '--auth-token-ttl=60', '--bcrypt-cost=12', '--peer-client-cert-auth=false --peer-trusted-ca-file='
  ]
  const cases: Array<readonly [ObservedTerms, peerUrl: string, theirs: string, remedy: string]> = [
    ...copied.map(flag => [MUTUAL, TLS_PEER, `${KUBEADM} ${flag}`, flag] as const),
    [MUTUAL, TLS_PEER, `${KUBEADM} --peer-cert-file= --peer-auto-tls`, '--peer-auto-tls=true'],
    [OPEN, PLAIN_PEER, `${PRIVATE} --host-whitelist=db1`, '--host-whitelist=db1,10.0.0.2,127.0.0.1'],
    [OPEN, NAMED_PEER, PRIVATE, NARROWED],
    [TLS, TLS_PEER, `${KUBEADM} --client-cert-auth=0 --trusted-ca-file= --peer-crl-file=/crl`,
      '--client-cert-auth=false --trusted-ca-file= --peer-crl-file=/crl']
  ]
  for (const [terms, peerUrl, theirs, remedy] of cases) {
    const decision = decide(terms, peerUrl, [], withMembers(theirs))
    t.equal(decision.kind === 'refuse' && decision.flags.join(' '), remedy)
    t.strictSame(decide(terms, peerUrl, remedy.split(' '), withMembers(theirs)), JOINS, `with ${remedy}`)
  }
  const tested = parseFlags(cases.flatMap(([, , , remedy]) => remedy.split(' ')))
  t.same(COMPARED_FLAGS.filter(name => !tested.has(name)), ['listen-client-http-urls'], 'which is never a default')
})

t.test('joins without a warning if the flags have the same effect', async t => {
  const cases: Record<string, readonly [ObservedTerms, peerUrl: string, theirs: string, ...own: string[]]> = {
    'kubeadm': [MUTUAL, TLS_PEER, KUBEADM],
    'Compose': [OPEN, NAMED_PEER, COMPOSE, ...COMPOSE.split(' ')],
    'explicit defaults': [MUTUAL, TLS_PEER, `${KUBEADM} --cors= --tls-max-version=TLS1.3 --client-cert-auth=1`],
    'a peer CA alone': [MUTUAL, TLS_PEER, `${KUBEADM} --peer-client-cert-auth=false`],
    'automatic TLS beside a certificate': [MUTUAL, TLS_PEER, `${KUBEADM} --auto-tls --peer-auto-tls`],
    'TLS flags without TLS': [OPEN, PLAIN_PEER, `${PRIVATE} --client-crl-file=/crl --tls-min-version=TLS1.3`],
    'allowed Host headers with TLS': [MUTUAL, TLS_PEER, `${KUBEADM} --host-whitelist=db1`],
    'another path': [MUTUAL, TLS_PEER, `${KUBEADM} --client-crl-file=/a`, '--client-crl-file=/b'],
    'another order': [MUTUAL, TLS_PEER, `${KUBEADM} --cipher-suites=A,B`, '--cipher-suites=B,A'],
    'another key path': [OPEN, PLAIN_PEER, `${PRIVATE} --auth-token=jwt,priv-key=/a`, '--auth-token=jwt,priv-key=/b']
  }
  for (const [name, [terms, peerUrl, theirs, ...own]] of Object.entries(cases)) {
    t.strictSame(decide(terms, peerUrl, own, withMembers(theirs)), JOINS, name)
  }
})

t.test('an explicit access flag gets a warning, and decides no other flag', async t => {
  const theirs = withMembers(`${KUBEADM} --client-crl-file=/crl --peer-crl-file=/crl`)
  t.match(decide(MUTUAL, TLS_PEER, ['--client-crl-file='], theirs), { flags: ['--peer-crl-file=/crl'] })
  t.match(decide(MUTUAL, TLS_PEER, ['--client-crl-file=', '--peer-crl-file=/crl'], theirs),
    { kind: 'join', warnings: [{ code: 'AccessFlagsDiffer', message: 'in --client-crl-file, because' }] })
  t.match(decide(OPEN, NAMED_PEER, COMPOSE.split(' '), withMembers(PRIVATE)),
    { kind: 'join', warnings: [{ message: /--listen-client-urls, --listen-peer-urls.*all interfaces/ }] })
})

t.test('a wildcard listener of the others neither opens a port without a certificate, nor invites that', async t => {
  const theirs = withMembers(COMPOSE)
  t.strictSame(decide(OPEN, PLAIN_PEER, [], theirs), JOINS)
  t.hasStrict(decide(OPEN, NAMED_PEER, [], theirs), { kind: 'refuse', flags: NARROWED.split(' ') })
  t.strictSame(decide(OPEN, NAMED_PEER, NARROWED.split(' '), theirs), JOINS)
  t.match(decide(OPEN, 'http://192.0.2.2:2380', [], theirs), { kind: 'refuse' }, 'nor one on another network')

  for (const terms of [OPEN, TLS, MUTUAL]) {
    for (const peerUrl of [NAMED_PEER, 'https://db2:2380']) {
      t.notMatch(JSON.stringify([decide(terms, peerUrl, [], theirs), decide(terms, peerUrl)]), '0.0.0.0')
    }
  }
})

t.test('neither a restart without its flags nor a move opens a port that asks for no certificate', async t => {
  const runningFlags = completeAccessFlags(parseFlags(NARROWED.split(' ')))
  const urls = { peerUrl: NAMED_PEER, clientUrl: 'http://db2:2379' }
  const etcd = { endpoint: 'http://127.0.0.1:2379' }
  const member = { phase: 'joined', node: 'm2', memberId: '2', clusterId: '1', ...urls, runningFlags, etcd } as const
  const extraFlags = parseExtraFlags([])
  t.hasStrict(buildMemberConfig({ memberDir: new MemberDir('/var/lib/m2'), extraFlags }, member, undefined), {
    listenPeerUrls: [PLAIN_PEER], listenClientUrls: ['http://10.0.0.2:2379', 'http://127.0.0.1:2379']
  })

  const context = { memberDir: new MemberDir('/var/lib/m2'), extraFlags }
  const onPublicAddress = { ...member, peerUrl: 'http://192.0.2.2:2380', clientUrl: 'http://192.0.2.2:2379' }
  t.hasStrict(buildMemberConfig(context, onPublicAddress, undefined), {
    listenClientUrls: ['http://10.0.0.2:2379', 'http://127.0.0.1:2379'], advertiseClientUrls: ['http://10.0.0.2:2379']
  })

  const stored = { peerUrls: [NAMED_PEER], otherPeerUrls: ['http://db1:2380'] } as unknown as LocalMember
  for (const url of ['http://db3:2380', 'http://203.0.113.77:2380']) {
    t.match(findMoveBlocker(member, stored, url, extraFlags), /client-urls=http:..ADDRESS.*peer-urls=http:..ADDRESS/)
    t.equal(findMoveBlocker(member, stored, url, parseExtraFlags(NARROWED.split(' '))), undefined)
  }
})

t.test('a member with data and no earlier addresses is told about an open wildcard listener', async t => {
  const noCertificate = ['--client-cert-auth=false', '--trusted-ca-file=']
  const cases: Array<readonly [scheme: string, flags: string[], missing: string[] | undefined]> = [
    ['http', [], ['--listen-client-urls', '--listen-peer-urls']],
    ['http', COMPOSE.split(' '), undefined],
    ['https', [], undefined],
    ['https', noCertificate, ['--listen-client-urls']]
  ]
  for (const [scheme, flags, missing] of cases) {
    const [peerUrl, clientUrl] = [`${scheme}://db2:2380`, `${scheme}://db2:2379`]
    const context = { memberDir: new MemberDir('/var/lib/m2'), extraFlags: parseExtraFlags(flags) }
    const tls = { ca: 'ca.crt', server: PAIR, peer: PAIR }
    const config = buildMemberConfig(context, { phase: 'intended', node: 'm2', peerUrl, clientUrl }, tls)
    t.same(describeOpenWildcards(config)?.match(/--listen-\w+-urls/g), missing)

    const existing = { stored: { name: 'm2', peerUrls: [peerUrl], clientUrls: [clientUrl] } } as unknown as ExistingData
    const install = (): void => { checkListeners(context, existing) }
    if (missing === undefined) t.doesNotThrow(install)
    else t.throws(install, { code: 'AccessFlagsDiffer' })
  }
})

t.test('follows the more closed members if they differ, and says so', async t => {
  const theirs = withMembers(KUBEADM, `${KUBEADM} --client-crl-file=/crl`, `${KUBEADM} --client-cert-auth=false`)
  t.match(decide(MUTUAL, TLS_PEER, [], theirs), { flags: { length: 1 }, message: 'from old2 in --client-crl-file' })
  t.match(decide(MUTUAL, TLS_PEER, ['--client-crl-file=/crl'], theirs),
    { kind: 'join', warnings: [{ message: 'members differ in --client-cert-auth, --client-crl-file' }] })
  t.match(decide(OPEN, NAMED_PEER, [], withMembers(COMPOSE, PRIVATE)), { flags: NARROWED.split(' ') })
})

t.test('says once which flags it could not compare, and compares the rest', async t => {
  const members = [{ member: 'old', flags: pickAccessFlags(parseFlags(['--peer-crl-file=/crl'])), ...EXPOSED }]
  t.match(decide(MUTUAL, TLS_PEER, [], { members }), { kind: 'refuse', flags: ['--peer-crl-file=/crl'] })
  const decision = decide(MUTUAL, TLS_PEER, ['--peer-crl-file=/crl'], { members })
  t.match(decision, { warnings: { length: 1, 0: { code: 'AccessFlagsUnknown', message: '--client-crl-file' } } })
  t.notMatch(JSON.stringify(decision), '--peer-crl-file')
})

t.test('without the others\' flags, a member that asks for no certificate has no wildcard by default', async t => {
  t.match(decide(OPEN, NAMED_PEER), { kind: 'refuse', flags: NARROWED.split(' ') })
  t.match(decide(TLS, 'https://db2:2380', ['--client-cert-auth=false', '--trusted-ca-file=']), { kind: 'refuse' })
  t.match(decide(OPEN, NAMED_PEER, COMPOSE.split(' ')), { kind: 'join' })
})

t.test('does not take agreement with an outdated record for a comparison', async t => {
  const members = withMembers(KUBEADM).members.map(member => ({ ...member, isCurrent: false }))
  t.match(decide(MUTUAL, TLS_PEER, [], { members }),
    { kind: 'join', warnings: [{ code: 'AccessFlagsUnknown', message: /old1 may have changed.*install server/ }] })
})

t.test('refuses while a port asks for certificates, and it is unknown which ones the others reject', async t => {
  const { members } = withMembers(KUBEADM)
  const outdated = members.map(member => ({ ...member, isCurrent: false }))
  const hidden = [{ member: 'old', flags: {}, ...EXPOSED }]
  const plainClients = ['--listen-client-urls=http://10.0.0.2:2379']
  const explicit = CERTIFICATE_RESTRICTIONS.map(name => `--${name}=`)
  const cases: Record<string, readonly [ObservedTerms, peerUrl: string, own: string[], Options, isRefused: boolean]> = {
    'no member': [MUTUAL, TLS_PEER, [], {}, true],
    'hidden flags': [MUTUAL, TLS_PEER, [], { members: hidden }, true],
    'an outdated record': [MUTUAL, TLS_PEER, [], { members: outdated }, true],
    'certificates only for clients': [MUTUAL, PLAIN_PEER, [], { members: hidden }, true],
    'certificates only for peers': [OPEN, TLS_PEER, plainClients, { members: hidden }, true],
    'one explicit flag': [MUTUAL, TLS_PEER, ['--client-crl-file=/crl'], { members: hidden }, true],
    'all of them explicit': [MUTUAL, TLS_PEER, explicit, { members: hidden }, false],
    'one known member': [MUTUAL, TLS_PEER, [], { members: [...hidden, ...outdated, ...members] }, false],
    'allowed names of clients': [MUTUAL, TLS_PEER, [], withMembers(`${KUBEADM} --client-cert-allowed-cn=app`), true],
    'no TLS': [OPEN, PLAIN_PEER, [], { members: hidden }, false],
    'a decision for the cluster': [MUTUAL, TLS_PEER, [], { members: hidden, required: [] }, false]
  }
  for (const [name, [terms, peerUrl, own, options, isRefused]] of Object.entries(cases)) {
    const expected = isRefused ? { kind: 'refuse', code: 'AccessFlagsUnknown' } : { kind: 'join' }
    t.has(decide(terms, peerUrl, own, { required: null, ...options }), expected, name)
  }
})

t.test('a member needs the flags that the cluster requires, even if the others seem to lack them', async t => {
  const required = ['client-crl-file']
  for (const options of [{ required }, { required, ...withMembers(KUBEADM) }]) {
    t.match(decide(MUTUAL, TLS_PEER, [], options), { code: 'AccessFlagsDiffer', flags: ['--client-crl-file=VALUE'] })
    t.has(decide(MUTUAL, TLS_PEER, ['--client-crl-file=/crl'], options), { kind: 'join' })
  }
})

t.test('a hostile value is safe to print and to paste', async t => {
  const flags = { 'cors': '$(reboot)\u001b[2J', 'force-new-cluster': 'true' }
  const decision = decide(OPEN, PLAIN_PEER, [], { members: [{ member: '\u001b[2J', flags, ...EXPOSED }] })
  t.match(decision, { message: /^\P{Cc}*append: -- '--cors=\$\(reboot\)[^']*'$/u })
})

t.test('keeps a port that asks for no certificate on the network of the other members', async t => {
  const at = (...ofPeerUrl: string[]): Options => ({ ...withMembers(PRIVATE), addresses: { ...ADDRESSES, ofPeerUrl } })
  const publicPeer = 'http://192.0.2.2:2380'
  t.match(decide(OPEN, publicPeer, [], at('192.0.2.2')), { kind: 'refuse', message: `--peer-url ${PLAIN_PEER} ` })

  const explicit = { ...at('192.0.2.2'), hasExplicitPeerUrl: true }
  const flags = ['--listen-client-urls=http://10.0.0.2:2379,http://127.0.0.1:2379']
  t.hasStrict(decide(OPEN, publicPeer, [], explicit), { flags })
  t.match(decide(OPEN, publicPeer, flags, explicit), { kind: 'join', warnings: [{ message: 'address 192.0.2.2' }] })
  t.match(decide(OPEN, NAMED_PEER, [], explicit), { message: `--peer-url ${PLAIN_PEER} ` }, 'a public name')
  t.hasStrict(decide(OPEN, 'https://192.0.2.2:2380', [], at('192.0.2.2')), { flags }, 'with peers on another network')

  t.hasStrict(decide(OPEN, NAMED_PEER, [], at('192.0.2.2', '10.0.0.2')), { flags: NARROWED.split(' ') })
  t.match(decide(OPEN, NAMED_PEER, [], at('127.0.1.1')), { message: `urls=${PLAIN_PEER},http://127.0.1.1:2380` })
  t.strictSame(decide(MUTUAL, 'https://192.0.2.2:2380', [], { ...at('192.0.2.2'), ...withMembers(KUBEADM) }), JOINS)
})

t.test('says so when it relies on a record that any etcd client can change', async t => {
  const recorded = (commandLine: string): Options =>
    ({ members: withMembers(commandLine).members.map(member => ({ ...member, isRecorded: true })) })
  const message = 'any etcd client can change'
  t.match(decide(OPEN, PLAIN_PEER, [], recorded(`${PRIVATE} --bcrypt-cost=4`)), { kind: 'refuse', message })
})

t.test('a member\'s own CA file does not replace separate ones for clients and peers by default', async t => {
  const theirs = withMembers(`${KUBEADM} --peer-trusted-ca-file=peers.crt`)
  t.match(decide(MUTUAL, TLS_PEER, [], theirs), { kind: 'refuse', flags: ['--peer-trusted-ca-file=peers.crt'] })
  t.match(decide(MUTUAL, TLS_PEER, [], { ...theirs, hasIssuedCertificates: true }),
    { warnings: [{ message: 'different files for clients and' }] })
  t.strictSame(decide(MUTUAL, TLS_PEER, ['--peer-trusted-ca-file=/peers.crt'], theirs), JOINS)
})

t.test('asks for other certificates if the issued ones would not work with the flags', async t => {
  const flag = '--client-cert-allowed-hostname=app'
  const options = { ...withMembers(`${KUBEADM} ${flag}`), hasIssuedCertificates: true }
  t.match(decide(MUTUAL, TLS_PEER, [], options), { kind: 'refuse', message: '--cert-dir' })
  t.match(decide(MUTUAL, TLS_PEER, [flag], options), { warnings: [{ message: '--cert-dir' }] })
})

t.test('a separate HTTP listener counts toward the terms', async t => {
  t.match(decide(MUTUAL, TLS_PEER, ['--listen-client-http-urls=http://10.0.0.2:2382'], withMembers(KUBEADM)),
    { kind: 'join', warnings: [{ code: 'ClientTermsDiffer', message: 'on the network over plain HTTP' }] })
})

t.test('selects the addresses that are on a member\'s network', async t => {
  const cidrs = ['192.0.2.2/24', '10.0.7.9/16', '10.0.5.2/16', '10.9.0.2/32', 'fd00::2/64']
  const cases: Record<string, readonly [source: string, target: string, expected: string[]]> = {
    'the same subnet': ['10.0.5.2', '10.0.7.1', ['10.0.5.2', '10.0.7.9']],
    'behind a router': ['10.0.5.2', '10.1.0.1', ['10.0.5.2', '10.0.7.9']],
    'single addresses that are routed over the uplink': ['192.0.2.2', '10.9.0.1', ['10.9.0.2']],
    'IPv6': ['fd00::2', 'fd00::1', ['fd00::2']]
  }
  for (const [name, [source, target, expected]] of Object.entries(cases)) {
    t.same(selectFacingAddresses(cidrs, source, target), expected, name)
  }
})
