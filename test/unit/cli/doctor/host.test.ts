import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { ObservedMember } from '../../../../src/admission/rules/types.ts'
import { FINDING_CODES } from '../../../../src/api/schemas/finding-codes.ts'
import { createFinding } from '../../../../src/api/status/findings.ts'
import { omitExplainedExit, omitExplainedRejection } from '../../../../src/cli/doctor/consequences.ts'
import {
  diagnoseAddress, diagnoseDisk, diagnoseIgnoredConfig, diagnoseLastExit, diagnoseReachability
} from '../../../../src/cli/doctor/host.ts'
import type { TcpConnection } from '../../../../src/lib/tcp-table.ts'
import { deleteDefragCopy, findNamedCopy, listDefragCopies } from '../../../../src/member/storage/defrag-copies.ts'
import { SYSTEMD_REMEDIES } from '../../../../src/platforms/systemd/platform.ts'
import { REPO_ROOT } from '../../../support/executable.ts'
import { voter } from '../../../support/views.ts'

const MIB = 1024 ** 2
const local = { member: voter('m1'), addresses: ['192.0.2.1'], port: 2380 }
const inbound = { localPort: 2380, remoteAddress: '192.0.2.2', remotePort: 40_000 }
const ownProbe = { ...inbound, remoteAddress: '192.0.2.1' }
const outbound = { localPort: 40_000, remoteAddress: '192.0.2.2', remotePort: 2380 }

function reachability (connections: readonly TcpConnection[], overrides: Partial<ObservedMember> = {}): string[] {
  const peer = { member: voter('m2', overrides), addresses: ['192.0.2.2'], port: 2380 }
  return diagnoseReachability(local, [peer], connections).map(({ code }) => code)
}

t.test('a full disk names the copy that a defragmentation has left', async t => {
  const etcdDir = t.testdir({ member: { snap: { 'db': '', 'db.tmp.123': '', 'db.tmp.456': '' } } })
  const copy = findNamedCopy('write /elsewhere/member/snap/db.tmp.456: no space left on device') ?? ''
  t.same([await deleteDefragCopy(etcdDir, copy), await deleteDefragCopy(etcdDir, copy)], [true, false])
  const copies = await listDefragCopies(etcdDir)
  t.match(diagnoseDisk('/data', { freeBytes: 0, freeInodes: Infinity }, copies),
    [{ code: 'DiskSpaceLow', remediation: '`rm member/snap/db.tmp.123`' }])
  t.same(diagnoseDisk('/data', { freeBytes: 512 * MIB, freeInodes: Infinity }, copies), [])
})

t.test('low disk space is a warning, and an error once etcd cannot create its next files', async t => {
  const check = (freeBytes: number, freeInodes: number): string[] =>
    diagnoseDisk('/data', { freeBytes, freeInodes }).map(({ code, severity }) => `${code} ${severity}`)
  t.same(check(512 * MIB, Infinity), [])
  t.same(check(511 * MIB, 999), ['DiskSpaceLow warning', 'InodesLow warning'])
  t.same(check(127 * MIB, 15), ['DiskSpaceLow error', 'InodesLow error'])
})

t.test('a missing address names the command that moves the member', async t => {
  t.same(diagnoseAddress('https://127.0.0.1:2380', SYSTEMD_REMEDIES), [])
  t.match(diagnoseAddress('https://203.0.113.77:2380', SYSTEMD_REMEDIES),
    [{ code: 'AddressMissing', remediation: '`lockkeeper install member --peer-url URL`' }])
})

t.test('etcd\'s last error is reported on one line of bounded length', async t => {
  const { message } = diagnoseLastExit(`first\nsecond ${'x'.repeat(10_000)}`, SYSTEMD_REMEDIES)
  t.match(message, 'first second')
  t.ok(message.length < 1_000)
})

t.test('a peer that is connected in only one direction is reported', async t => {
  t.same(reachability([inbound, outbound]), [])
  t.same(reachability([outbound, ownProbe]), ['InboundBlocked'])
  t.same(reachability([inbound], { peer: 'unreachable' }), ['OutboundBlocked'])
})

t.test('the host\'s connections say nothing about an etcd in a bridged container', async t => {
  t.same(reachability([outbound]), [])
})

t.test('an open port that does not respond is not blamed on a firewall', async t => {
  const peer = { member: voter('m2', { peer: 'unreachable' }), addresses: ['192.0.2.2'], port: 2380, isPortOpen: true }
  t.same(diagnoseReachability(local, [peer], [inbound]), [])
})

t.test('a peer that is down or frozen is not reported as one-way', async t => {
  for (const connections of [[], [outbound], [inbound, outbound]]) {
    t.same(reachability(connections, { peer: 'unreachable' }), [])
  }
})

t.test('a peer that may connect through NAT is reported only if it confirms the problem', async t => {
  const connections = [outbound, { ...inbound, remoteAddress: '198.51.100.1' }]
  t.same(reachability(connections), [])
  t.same(reachability(connections, { disconnectedPeers: [local.member.id] }), ['InboundBlocked'])
})

t.test('the reference lists exactly the codes of all findings', async t => {
  const [, section = ''] = readFileSync(join(REPO_ROOT, 'docs/reference.md'), 'utf8').split('\n## Findings\n')
  t.same(section.match(/(?<=`)[A-Z]\w+(?=`)/g)?.sort(), [...FINDING_CODES].sort())
})

t.test('a fenced or removed member is not advised to restart etcd', async t => {
  const exit = diagnoseLastExit('killed', SYSTEMD_REMEDIES)
  for (const code of ['MemberFenced', 'MemberRemoved', 'MemberMissing'] as const) {
    t.same(omitExplainedExit([exit, createFinding(code, '', '')]).map(finding => finding.code), [code])
  }
  t.has(omitExplainedExit([exit, createFinding('EtcdUnavailable', '', '')]), [exit])
})

t.test('a missing address explains why the others reject the host', async t => {
  const [missing, rejected] = [createFinding('AddressMissing', '', ''), createFinding('HostUnrecognized', '', '')]
  t.same(omitExplainedRejection([missing, rejected]), [missing])
  t.same(omitExplainedRejection([rejected]), [rejected])
})

t.test('a start without Lockkeeper leads to the journal only if that has an error', async t => {
  t.match(diagnoseIgnoredConfig('failed', SYSTEMD_REMEDIES), { remediation: 'journalctl' })
  const timedOut = diagnoseIgnoredConfig('timeout', SYSTEMD_REMEDIES)
  t.match(timedOut, { message: 'limit of 10 s', remediation: /^(?!.*journalctl).*install member/ })
})
