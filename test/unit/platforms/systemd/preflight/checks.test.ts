import t from 'tap'
import type { ErrorCode } from '../../../../../src/lib/error-codes.ts'
import { UsageError } from '../../../../../src/lib/errors.ts'
import { parseExtraFlags } from '../../../../../src/member/etcd/config.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import { runChecks } from '../../../../../src/platforms/systemd/preflight/checks.ts'
import { checkAdoptable, checkSameIdentity } from '../../../../../src/platforms/systemd/preflight/join.ts'
import { checkDropIn } from '../../../../../src/platforms/systemd/preflight/unit.ts'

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
