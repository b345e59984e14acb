import t from 'tap'
import type { ObservedMember } from '../../../../src/admission/rules/types.ts'
import type { ErrorCode } from '../../../../src/lib/error-codes.ts'
import { UsageError } from '../../../../src/lib/errors.ts'
import type { FailureKind, MemberId } from '../../../../src/lib/etcd.ts'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { runChecks } from '../../../../src/platforms/systemd/preflight/checks.ts'
import { checkAdoptable, checkSameIdentity } from '../../../../src/platforms/systemd/preflight/join.ts'
import { checkDropIn } from '../../../../src/platforms/systemd/preflight/unit.ts'
import { assessRestart } from '../../../../src/platforms/systemd/quorum.ts'
import { dead, learner, view, voter } from '../../../support/views.ts'

const check = async (text: string): Promise<void> => checkDropIn('member', { path: 'old.conf', text }, 'lockkeeper')

const STORED = { id: '1', clusterId: '2', name: 'a', clientUrls: [], otherClientUrls: [] }
const KEPT_DATA = { moveAsideId: '1', willMoveAside: false, packageDir: undefined, isEmpty: false }

t.test('rejects drop-ins that replace the command or the user, or could bootstrap a cluster', async t => {
  const directory = t.testdir({ env: '# comment\nETCD_CONFIG_FILE="/etc/etcd.yml"\n' })
  for (const text of [
    'Environment=A=1 "ETCD_CONFIG_FILE=/etc/etcd.yml"', 'Environment=ETCD_FORCE_NEW_CLUSTER=true',
    'Environment=ETCD_DISCOVERY_SRV=example.com', 'Environment=ETCD_WAL_DIR=/wal', `EnvironmentFile=-${directory}/env`,
    'ExecStart=\nExecStart=/usr/bin/etcd', 'ExecStartPre=', 'ExecCondition=', 'User=etcd'
  ]) {
    await t.rejects(check(text), { code: 'UnitConflict', message: /old\.conf/ }, text)
  }
})

t.test('accepts drop-ins that only tune the service', async t => {
  for (const text of [
    'IOSchedulingClass=realtime', 'Environment=ETCD_METRICS=extensive ETCD_FORCE_NEW_CLUSTER=false ETCD_CONFIG_FILE=',
    'EnvironmentFile=-/missing', '#ExecStart=/usr/bin/etcd', 'ExecStartPre=/bin/true', 'User=lockkeeper'
  ]) {
    await t.resolves(check(text), text)
  }
})

t.test('rejects an adoption that would fail only after the old etcd has been stopped', async t => {
  const adopt = async (otherPeerUrls: string[][], hasCertificates: boolean): Promise<void> => {
    const stored = { ...STORED, peerUrls: ['https://a:2380'], otherPeerUrls }
    const existing = { state: undefined, stored, ...KEPT_DATA }
    await checkAdoptable(new MemberDir('/missing'), existing, hasCertificates)
  }
  await t.rejects(adopt([], true), { code: 'ClusterUnconfirmed' })
  await t.rejects(adopt([['https://b:2380']], false), { code: 'CertificateRequired' })
  await t.resolves(adopt([['https://b:2380']], true))
})

t.test('rejects data that does not identify its member, unless it is to be moved aside', async t => {
  const unidentified = { state: undefined, stored: undefined, ...KEPT_DATA }
  const memberDir = new MemberDir('/missing')
  await t.rejects(checkAdoptable(memberDir, unidentified, false), { code: 'DataUnidentified' })
  await t.resolves(checkAdoptable(memberDir, { ...unidentified, willMoveAside: true }, false))
  await t.resolves(checkAdoptable(memberDir, { ...unidentified, isEmpty: true }, false))
})

t.test('rejects another --name, and a --peer-url that the existing member cannot move to', async t => {
  const check = async (url: string, options: { name?: string, peerUrl?: string }): Promise<void> => {
    const stored = { ...STORED, peerUrls: [url], otherPeerUrls: [] }
    const state = { node: 'a', peerUrl: url, clientUrl: url, phase: 'joined', memberId: '1', clusterId: 'c' } as const
    const existing = { state, stored, ...KEPT_DATA }
    checkSameIdentity({ memberDir: new MemberDir('/missing'), extraFlags: parseExtraFlags([]), ...options }, existing)
  }
  const localUrl = 'https://127.0.0.1:2380'
  await t.rejects(check(localUrl, { name: 'other' }), { code: 'IdentityMismatch' })
  await t.rejects(check(localUrl, { peerUrl: 'https://198.51.100.1:2380' }), { code: 'IdentityMismatch' })
  await t.rejects(check(localUrl, { peerUrl: 'http://127.0.0.1:2380' }), { code: 'IdentityMismatch' })
  await t.resolves(check('https://localhost:2380', { name: 'a', peerUrl: localUrl }), 'an alias')
  await t.resolves(check('https://198.51.100.1:2380', { peerUrl: localUrl }), 'a new address')
})

t.test('reports every failed check, and keeps the code of a single failure', async t => {
  const fail = (code: ErrorCode) => (): never => { throw new UsageError(code, { code }) }
  await t.rejects(runChecks([fail('PortInUse'), fail('DataExists')]),
    { code: 'PreflightFailed', message: /PortInUse.*DataExists/s })
  await t.rejects(runChecks([() => undefined, fail('PortInUse')]), { code: 'PortInUse' })
})

t.test('warns if a restart breaks quorum, and requires consent if waiting would avoid that', async t => {
  const assess = (...members: ObservedMember[]): unknown => assessRestart({ ok: true, view: view(members) })
  const [a, b, c] = [voter('a'), voter('b'), voter('c')]
  t.match(assess(a), { requiresConsent: false })
  t.match(assess(a, b, learner('c')), { requiresConsent: false })
  t.equal(assess(a, b, c), undefined)
  t.match(assess(a, b, dead(voter('lost'))), { requiresConsent: true, message: /lost/ })
  t.equal(assess(a, b, c, voter('d'), dead(voter('lost'))), undefined)
})

const threeVoters = [voter('a'), voter('b'), voter('c')]
const lockFailure = (kind: FailureKind) => ({ failure: { kind, message: kind } })
const withLeader = (leader: MemberId | undefined): ObservedMember[] => threeVoters.map(member => {
  return { ...member, status: { dbSizeBytes: 0, leader, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] } }
})

t.test('refuses a restart if the other voters cannot be checked', async t => {
  for (const lock of [{}, lockFailure('auth'), lockFailure('never-sent')]) {
    t.match(assessRestart({ ok: false, message: 'denied' }, lock), { isRefused: true, message: /systemctl stop etcd/ })
  }
})

t.test('refuses a restart without the lock in a cluster that may be healthy', async t => {
  for (const members of [threeVoters, withLeader(voter('a').id), withLeader(voter('a').id).slice(0, 2)]) {
    t.match(assessRestart({ ok: true, view: view(members) }, lockFailure('auth')), { isRefused: true })
    t.match(assessRestart({ ok: true, view: view(members, { stale: true }) }, lockFailure('ambiguous')),
      { isRefused: true })
  }
})

t.test('requires only consent for a restart without the lock if etcd reports an alarm or no leader', async t => {
  for (const broken of [view(threeVoters, { alarms: ['NOSPACE'] }), view(withLeader(undefined), { stale: true })]) {
    const risk = assessRestart({ ok: true, view: broken }, lockFailure('no-quorum'))
    t.same([risk?.requiresConsent, risk?.isRefused], [true, undefined])
  }
})

t.test('refuses to break quorum after the restart of another host has left a voter down', async t => {
  const assess = (...members: ObservedMember[]): unknown =>
    assessRestart({ ok: true, view: view(members) }, { hasWaited: true })
  t.match(assess(voter('a'), voter('b'), dead(voter('c'))), { isRefused: true })
  t.equal(assess(...threeVoters, voter('d'), dead(voter('e'))), undefined)
})

t.test('restarts a learner without the lock', async t => {
  t.equal(assessRestart({ ok: false, message: 'learner' }, lockFailure('learner-endpoint')), undefined)
})

t.test('restarting the unavailable voter itself needs consent, but is not said to cost quorum', async t => {
  const at = (host: number) => ({ ...voter(`m${host}`), peerUrls: [`https://10.0.0.${host}:2380`] })
  const cluster = { ok: true, view: view([at(1), at(2), { ...at(3), ready: false }]) } as const
  t.match(assessRestart(cluster, {}, ['10.0.0.3']), { requiresConsent: true, message: 'unless that member is m3' })
  t.match(assessRestart(cluster, {}, ['10.0.0.2']), { requiresConsent: true, message: 'during the restart. To avoid' })
})
