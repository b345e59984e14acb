import t from 'tap'
import type { FindingCode } from '../../../../src/api/schemas/finding-codes.ts'
import type { ProtectionStatus } from '../../../../src/api/schemas/schemas.ts'
import { createFinding } from '../../../../src/api/status/findings.ts'
import { addK0sFinding } from '../../../../src/cli/doctor/consequences.ts'

function combine (k0sCode: FindingCode, codes: readonly FindingCode[], protection?: ProtectionStatus): string[] {
  const report = { findings: codes.map(code => createFinding(code, '', '')), protection }
  const { findings } = addK0sFinding(report, createFinding(k0sCode, '', ''))
  return findings.map(({ severity, code }) => `${severity} ${code}`)
}

t.test('a k0s that is down hides its consequences, but no other finding', async t => {
  t.same(combine('K0sNotReady', ['EtcdUnavailable', 'JoinApiUnreachable', 'ControllerUnprotected']),
    ['error K0sNotReady', 'error ControllerUnprotected'])
  t.same(combine('MemberRemoved', ['MemberRemoved']), ['error MemberRemoved'])
})

t.test('if etcd responds, nothing is hidden, and a k0s that has not exited is only a warning', async t => {
  const protection = {} as ProtectionStatus
  t.same(combine('K0sNotReady', ['IssuerUnusable'], protection), ['warning K0sNotReady', 'error IssuerUnusable'])
  t.same(combine('K0sExiting', [], protection), ['error K0sExiting'])
})
