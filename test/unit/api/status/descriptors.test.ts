import t from 'tap'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import { readDescriptors } from '../../../../src/cli/doctor/host-survey.ts'
import { policy, view, voter } from '../../../support/views.ts'

t.test('file descriptors are measured against the connections that etcd accepts, not against its limit', async t => {
  const cases: ReadonlyArray<readonly [open: number, limit: number, expected: readonly string[]]> = [
    [50, 65_536, []],
    [799, 1_150, []],
    [800, 1_150, ['FileDescriptorsLow warning']],
    [1_000, 1_150, ['FileDescriptorsLow error']],
    [100, 100, ['FileDescriptorsLow error']]
  ]
  for (const [open, limit, expected] of cases) {
    const findings = collectFindings(view([voter('m1', { descriptors: { open, limit } }), voter('m2')]), policy)
    t.same(findings.map(({ code, severity }) => `${code} ${severity}`), expected, `${open} of ${limit}`)
  }
})

t.test('the descriptors of a local process are read from /proc, unless it has exited', async t => {
  const { open = 0, limit = 0 } = await readDescriptors(String(process.pid)) ?? {}
  t.ok(open >= 3 && limit > open)
  t.equal(await readDescriptors('0'), undefined)
})
