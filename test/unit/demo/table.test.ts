import t from 'tap'
import { formatComparison } from '../../../demo/report.ts'
import type { ScenarioResult } from '../../../demo/scenario.ts'
import { formatWrappedTable } from '../../../demo/table.ts'

const maxLineLength = (text: string): number => Math.max(...text.split('\n').map(line => line.length))

t.test('wraps cells to fit 80 columns without losing text', async t => {
  const sentence = 'timed out after 10 s: 500 etcdserver: re-configuration failed due to not enough started members'
  const url = `https://${'x'.repeat(100)}`
  const text = formatWrappedTable([['reads and writes failed', sentence, url], ['m2', '', 'voter after 5.2 s']])
  t.ok(maxLineLength(text) <= 80)
  const column = (from: number, to: number): string[] =>
    text.split('\n').map(line => line.slice(from, to).trim()).filter(part => part !== '')
  t.equal(column(25, 52).join(' '), sentence)
  t.equal(column(52, 80).join(''), `${url}voter after 5.2 s`)
})

t.test('reports the outcome of each joiner in both scenarios', async t => {
  const totals = { clusterId: 'a', voters: 2, clusters: 2, requests: 10, failures: 5, longestOutageMs: 8_049 }
  const withoutLockkeeper: ScenarioResult = {
    ...totals,
    joiners: [
      { name: 'm2', clusterId: 'a', voterAfterMs: 900, lastMessage: 'was added' },
      { name: 'm3', clusterId: 'b', voterAfterMs: 11_000, lastMessage: 'timed out' },
      { name: 'm4', clusterId: null, voterAfterMs: null, lastMessage: 'was added, but etcd exited' }
    ]
  }
  const withLockkeeper: ScenarioResult = {
    ...totals,
    joiners: ['m2', 'm3', 'm4'].map(name => ({ name, clusterId: 'a', voterAfterMs: 5_160, lastMessage: null }))
  }
  const report = formatComparison(withoutLockkeeper, withLockkeeper)
  t.ok(maxLineLength(report) <= 80)
  t.match(report, /longest outage +8\.0 s +8\.0 s/)
  t.match(report, /m2 +voter after 0\.9 s +voter after 5\.2 s/)
  t.match(report, /m3 +timed out; bootstrapped/)
  t.match(report, /m4 +was added, but etcd/)
})
