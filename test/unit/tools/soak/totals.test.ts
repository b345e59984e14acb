import t from 'tap'
import type { Event, Operation } from '../../../tools/soak/history.ts'
import { formatTotals } from '../../../tools/soak/totals.ts'

function call (minute: number, clusterId: string): Operation {
  return { client: 'a', kind: 'get', key: 'k', value: '', startMs: minute * 60_000, endMs: minute * 60_000, clusterId }
}

function event (type: Event['type'], name: string, ...hosts: string[]): Event {
  return { type, name, hosts, detail: '', startMs: 0, endMs: 0 }
}

t.test('the totals add up all seeds, and show those that failed', async t => {
  const passed = {
    operations: [call(1, 'old'), call(3, 'new')],
    events: [event('fault', 'sitePowerCut', 'a', 'b'), event('remedy', 'doctor'), event('remedy', 'repair', 'a')]
  }
  const failed = {
    operations: [call(5, 'other'), call(6, 'other')],
    events: [event('fault', 'slowDisk', 'a'), event('violation', 'recovery'), event('unchecked', 'durability')]
  }
  const runs = [{ seed: 1, hasPassed: true, history: passed }, { seed: 2, hasPassed: false, history: failed }]
  t.same(formatTotals(runs).split('\n'), [
    'Seeds: 1, 2 (FAILED)',
    'Minutes with clients: 3',
    'Client calls: 4',
    'Restored clusters: 1',
    'Faults, counted per host: 3 (sitePowerCut 2, slowDisk 1)',
    'Commands: 0',
    'Remedies: 1 (repair 1)',
    'UNCHECKED: 1 (durability 1)',
    'Violations: 1 (recovery 1)'
  ])
})
