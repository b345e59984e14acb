import t from 'tap'
import { formatElection, toElectionStatus } from '../../../../src/cli/output/election.ts'
import type { ElectionReport } from '../../../../src/cluster/bootstrap/election/report.ts'

const report: ElectionReport = {
  polledAt: '1970-01-01T00:01:00Z',
  deadline: '1970-01-01T02:00:00Z',
  expect: 3,
  reason: 'founder',
  hosts: [{ node: 'b', address: '10.0.0.2:9443', diskId: '2', role: 'candidate', promise: 'a' }],
  message: { summary: 'waiting for a' }
}

t.test('an election shows its deadline, its hosts and their promises', async t => {
  t.match(formatElection(toElectionStatus(report, 70_000)),
    /group of 3[^]*T02:00:00Z[^]*b +10.0.0.2:9443 +candidate +a\n\nState: waiting for a/)
})

t.test('a report that is no longer renewed does not pass for the present', async t => {
  t.match(formatElection(toElectionStatus(report, 91_000)), /has not polled .* since 1970[^]*Last state/)
})
