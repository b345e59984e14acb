import t from 'tap'
import { formatComparison } from '../../../src/demo/report.ts'
import type { ScenarioResult } from '../../../src/demo/scenario.ts'
import { formatWrappedTable } from '../../../src/demo/table.ts'

const widest = (text: string): number => Math.max(...text.split('\n').map(line => line.length))

t.test('long texts go on in further lines, within 80 columns, and lose nothing', async t => {
  const long = 'gave up after 10 s: 500 etcdserver: re-configuration failed due to not enough started members'
  const url = `https://${'x'.repeat(100)}`
  const text = formatWrappedTable([['reads and writes failed', long, url], ['m2', '', 'voter after 5.2 s']])
  t.ok(widest(text) <= 80)
  const column = (from: number, to: number): string[] =>
    text.split('\n').map(line => line.slice(from, to).trim()).filter(part => part !== '')
  t.equal(column(25, 52).join(' '), long)
  t.equal(column(52, 80).join(''), `${url}voter after 5.2 s`)
})

t.test('the report tells what became of each joiner, in either half', async t => {
  const half = { clusterId: 'a', voters: 2, clusters: 2, requests: 10, failures: 5, longestOutageMs: 8_049 }
  const without: ScenarioResult = {
    ...half,
    joiners: [
      { name: 'm2', clusterId: 'a', voterAfterMs: 900, lastMessage: 'was let in' },
      { name: 'm3', clusterId: 'b', voterAfterMs: 11_000, lastMessage: 'gave up' },
      { name: 'm4', clusterId: null, voterAfterMs: null, lastMessage: 'was let in, but its etcd ends' }
    ]
  }
  const withIt: ScenarioResult = {
    ...half,
    joiners: ['m2', 'm3', 'm4'].map(name => ({ name, clusterId: 'a', voterAfterMs: 5_160, lastMessage: null }))
  }
  const lines = formatComparison(without, withIt)
  t.ok(widest(lines) <= 80)
  t.match(lines, /longest outage +8\.0 s +8\.0 s/)
  t.match(lines, /m2 +voter after 0\.9 s +voter after 5\.2 s/)
  t.match(lines, /m3 +gave up; began a cluster/)
  t.match(lines, /m4 +was let in, but its etcd/)
})
