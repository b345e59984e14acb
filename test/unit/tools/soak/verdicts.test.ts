import t from 'tap'
import type { FindingCode } from '../../../../src/api/schemas/finding-codes.ts'
import { createFinding } from '../../../../src/api/status/findings.ts'
import { findDisagreement, parseDoctorReport } from '../../../tools/audit/rules.ts'
import type { DoctorReport } from '../../../tools/audit/rules.ts'
import type { Member, Operation } from '../../../tools/soak/history.ts'
import { judgeRecovery, judgeSlowDiagnosis } from '../../../tools/soak/verdicts.ts'
import type { Recovery, SlowVerdict } from '../../../tools/soak/verdicts.ts'

const HOSTS = ['a', 'b', 'c']
const VOTERS = HOSTS.map((name): Member => ({ id: name, name, peerUrl: `https://${name}:2380`, isLearner: false }))

function passed (host: string): DoctorReport {
  return { host, verdict: 'passed', findings: [] }
}

function failed (host: string, code: FindingCode, message = 'A problem.'): DoctorReport {
  return { host, verdict: 'failed', findings: [createFinding(code, message, 'Fix it.')] }
}

/** @param clusters the serving hosts of each cluster */
function judge (reports: DoctorReport[], isWhole: boolean, ...clusters: string[][]): string | undefined {
  const serving = new Map(clusters.map((hosts, index) => [`cluster-${index}`, new Set(hosts)]))
  return findDisagreement({ reports, serving, isWhole })
}

t.test('a cluster must serve on the voters that can start, if those are a quorum', async t => {
  const recover = (startableHosts: string[], servingHosts: string[], members = VOTERS): Recovery =>
    judgeRecovery({ members, startable: startableHosts.map(host => ({ memberId: host, host })), servingHosts })
  t.strictSame(recover(HOSTS, HOSTS), { kind: 'recovered' })
  t.strictSame(recover(['a', 'b'], ['a', 'b']), { kind: 'recovered' }, 'a member without data is not expected back')
  t.strictSame(recover(HOSTS, ['a', 'b']), { kind: 'down', hosts: ['c'] })
  t.strictSame(recover(['a'], []), { kind: 'exempt' })
  t.strictSame(recover(HOSTS, [], []), { kind: 'unknown' }, 'a cluster whose members are unknown has not recovered')
})

t.test('doctor gives a verdict only with a report, or with an error of its own', async t => {
  const report = JSON.stringify({ findings: [] }, undefined, 2)
  const cases = [
    [0, report, 'passed'],
    [1, `${report}\nlockkeeper: found 1 error`, 'failed'],
    [1, 'lockkeeper: cannot read member.json', 'failed'],
    [0, '', 'none'],
    [1, 'TypeError: undefined is not a function', 'none'],
    [124, '', 'none'],
    [124, report, 'none'],
    [255, 'a is off', 'none']
  ] as const
  for (const [code, output, verdict] of cases) {
    t.equal(parseDoctorReport('a', code, output).verdict, verdict, `exit ${code}: ${JSON.stringify(output)}`)
  }
})

t.test('a doctor that gives no verdict has not reported a defect', async t => {
  const timedOut = parseDoctorReport('a', 124, '')
  t.match(judge([timedOut, passed('b')], false, ['a', 'b']), 'no verdict on a')
  t.match(judge([timedOut], false), 'no verdict on a')
  t.match(judge([], true, HOSTS), 'has run on no host')
})

t.test('doctor must fail exactly if the cluster is not whole', async t => {
  t.equal(judge(HOSTS.map(passed), true, HOSTS), undefined)
  t.equal(judge([passed('a'), failed('b', 'MemberDown')], false, ['a', 'b']), undefined)
  t.equal(judge([failed('a', 'NoQuorum')], false), undefined)
  t.equal(judge([passed('a'), failed('c', 'MemberRemoved')], true, ['a']), undefined, 'c is no member')
  t.match(judge([passed('a'), failed('c', 'EtcdExited')], false, ['a']), 'the cluster is not whole')
  t.match(judge([passed('a')], false), 'the cluster is not whole')
  t.match(judge([passed('a'), passed('c')], true, ['a']), 'exits with 0 on c')
  t.match(judge([failed('a', 'MemberDown')], true, ['a']), 'fails on a')
})

t.test('findings count by their code, and not by their text', async t => {
  t.equal(judge([failed('a', 'QuotaAlmostFull')], true, ['a']), undefined)
  t.match(judge([failed('a', 'AlarmActive', 'It uses all of its quota.')], true, ['a']), 'fails on a')
  t.equal(judge([failed('a', 'SplitBrain'), failed('b', 'SplitBrain')], false, ['a'], ['b']), undefined)
  t.match(judge([failed('a', 'SplitBrain'), failed('b', 'MemberDown', 'No split brain.')], false, ['a'], ['b']),
    'cluster-1 does not report it')
})

t.test('a cluster that acknowledges writes may be called slow, but not dead', async t => {
  const writes = [0, 2_000, 4_000].map((startMs): Operation =>
    ({ client: 'a', kind: 'put', key: 'k', value: '', startMs, endMs: startMs + 10, clusterId: 'old' }))
  const judgeOutput = (output: string, operations = writes): SlowVerdict =>
    judgeSlowDiagnosis({ command: 'doctor', host: 'a', output, startMs: 1_000, endMs: 3_000 }, operations)
  const doctor = (code: string, remediation = 'Wait.'): string =>
    `${JSON.stringify({ findings: [{ code, remediation }] }, undefined, 2)}\nlockkeeper: found 1 error`
  const status = (code: string, detail = ''): string =>
    JSON.stringify({ admission: { blocker: { detail }, findings: [{ code }] } }, undefined, 2)
  const broken = (...claims: string[]): SlowVerdict => ({ kind: 'broken', claims })
  const runbook = 'See "Quorum is lost" in docs/runbooks.md.'
  const cases: Array<[string, SlowVerdict]> = [
    [doctor('DiskSlow'), { kind: 'kept' }],
    [doctor('MemberUnresponsive'), { kind: 'kept' }],
    [status('QuorumUnconfirmed'), { kind: 'kept' }],
    ['{"members":[],"stale":true}\nlockkeeper: cannot determine the cluster status', { kind: 'kept' }],
    [doctor('NoQuorum'), broken('reports NoQuorum')],
    [status('MemberDown'), broken('reports MemberDown')],
    [doctor('MemberDown', runbook), broken('reports MemberDown', 'advises "Quorum is lost"')],
    [doctor('MemberSlow', 'Run `lockkeeper member remove 1f`.'), broken('advises "member remove"')],
    [status('MemberSlow', 'run `lockkeeper member remove 1f`'), broken('advises "member remove"')],
    [`lockkeeper: timed out. ${runbook}`, broken('advises "Quorum is lost"')],
    ['', { kind: 'unknown', message: 'it printed no report' }]
  ]
  for (const [output, verdict] of cases) t.strictSame(judgeOutput(output), verdict, output.replace(/\s+/g, ' '))
  t.equal(judgeOutput(doctor('NoQuorum'), []).kind, 'unknown', 'without writes, it may be right')
  t.equal(judgeOutput(doctor('DiskSlow'), []).kind, 'unknown', 'without writes, it has not passed either')
})
