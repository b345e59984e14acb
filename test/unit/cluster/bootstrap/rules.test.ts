import t from 'tap'
import { decideBootstrap } from '../../../../src/cluster/bootstrap/rules.ts'
import type { BootstrapDecision, Evidence } from '../../../../src/cluster/bootstrap/rules.ts'

const memberDir = '/node/member'
const otherDir = '/node/members/m2'

/** One example of each kind, in the member's own directory if it has one. */
const EXAMPLES: { readonly [Kind in Evidence['kind']]: Evidence & { kind: Kind } } = {
  'member': { kind: 'member', dir: memberDir },
  'member-left': { kind: 'member-left', dir: memberDir, node: 'm1', memberId: 'abc' },
  'state-without-data': { kind: 'state-without-data', dir: memberDir },
  'data-without-state': { kind: 'data-without-state', dir: memberDir },
  'locked': { kind: 'locked', dir: memberDir },
  'served-member': { kind: 'served-member', dir: '/node', memberDir },
  'served-etcd': { kind: 'served-etcd', dir: '/node', endpoints: [] },
  'foreign-data': { kind: 'foreign-data', dir: '/node/data' },
  'foreign-files': { kind: 'foreign-files' },
  'other-volume': { kind: 'other-volume' },
  'release-trace': { kind: 'release-trace' },
  'package-data': { kind: 'package-data', dir: `${memberDir}/default` },
  'service-installed': { kind: 'service-installed' },
  'service-token': { kind: 'service-token', path: '/etc/token' },
  'other-founder': { kind: 'other-founder', host: 'm2 (10.0.0.2:9443)' },
  'running-server': { kind: 'running-server', url: 'https://etcd.example.com:9443' },
  'former-peers': { kind: 'former-peers', node: 'm1', peerUrl: 'https://10.0.0.1:2380', addresses: ['10.0.0.2'] }
}
const { 'member': ownMember, 'former-peers': formerPeers, ...traces } = EXAMPLES
const otherMember: Evidence = { kind: 'member', dir: otherDir }

const CASES: Readonly<Record<string, readonly [Evidence[], BootstrapDecision]>> = {
  'bootstraps if there is no evidence': [[], { kind: 'bootstrap' }],
  'keeps the member in its own directory': [[ownMember], { kind: 'keep' }],
  'keeps that member, whatever else is on the host': [
    [otherMember, ...Object.values(traces), ownMember, formerPeers],
    { kind: 'keep' }
  ],
  'refuses beside a member in another directory': [
    [otherMember],
    { kind: 'refuse', evidence: [otherMember] }
  ],
  'refuses if former peers expect this host, and reports all evidence in order': [
    [traces.locked, formerPeers],
    { kind: 'refuse', evidence: [traces.locked, formerPeers] }
  ]
}

for (const [name, [evidence, expected]] of Object.entries(CASES)) {
  t.test(name, async t => {
    t.strictSame(decideBootstrap({ memberDir, evidence }), expected)
  })
}

for (const trace of Object.values(traces)) {
  t.test(`refuses on the evidence ${trace.kind} alone`, async t => {
    const evidence = [trace]
    t.strictSame(decideBootstrap({ memberDir, evidence }), { kind: 'refuse', evidence })
  })
}

t.test('keeps no member for a caller without a member directory', async t => {
  t.strictSame(decideBootstrap({ evidence: [ownMember] }), { kind: 'refuse', evidence: [ownMember] })
})
