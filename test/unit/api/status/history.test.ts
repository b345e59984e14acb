import { setImmediate } from 'node:timers/promises'
import t from 'tap'
import type { JoinRecord } from '../../../../src/admission/rules/types.ts'
import { MAX_EVENTS_PER_ACTION, recordEvent } from '../../../../src/admission/state/history.ts'
import type { HistoryEvent } from '../../../../src/admission/state/history.ts'
import { createPause, setPause } from '../../../../src/admission/state/pause.ts'
import { updateSettings } from '../../../../src/admission/state/stored-settings.ts'
import { forgetClient, recordClient } from '../../../../src/api/status/client-certificates/records.ts'
import { describeEvent, mergeHistory, readHistory, trackEvents } from '../../../../src/api/status/history.ts'
import { fail, hexId } from '../../../../src/lib/etcd.ts'
import type { Member, Store } from '../../../../src/lib/etcd.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { fakeMemberId, records, voter } from '../../../support/views.ts'

const at = (second: number): string => new Date(Date.UTC(2027, 0, 9, 2, 0, second)).toISOString()
const format = (event: HistoryEvent): string => `${event.actor}: ${describeEvent(event)}`

function listOutcomes (record: Partial<JoinRecord>, members?: readonly Member[]): string[] {
  return mergeHistory([], [...records({ m3: { tokenId: 'k3x9ab', ...record } }).values()], members).map(format)
}

async function readLines (store: Store): Promise<string[]> {
  const read = await readHistory(store, [])
  if (!read.ok) throw new Error(read.failure.message)
  return read.value.map(format).sort()
}

t.test('a join record tells who has joined, evicted or removed its member', async t => {
  const cases: Array<[Partial<JoinRecord>, string[]]> = [
    [{}, []],
    [{ promotedAt: at(1) }, ['token k3x9ab: m3 joined']],
    [{ promotedAt: at(1), origin: 'adopted' }, ['another tool: m3 joined']],
    [{ evictingAt: at(1), message: 'it did not start' }, ['admission: evicted m3: it did not start']],
    [{ evictingAt: at(1), evictedAt: at(2), removedBy: 'bob@m1' }, ['bob@m1: evicted m3']],
    [{ evictedAt: at(1) }, ['another tool: evicted m3']],
    [{ promotedAt: at(1), removedAt: at(2), removedBy: 'bob@m1' }, ['bob@m1: removed m3', 'token k3x9ab: m3 joined']],
    [{ removedAt: at(1), message: 'unreachable' }, ['dead-member cleanup: removed m3: unreachable']],
    [{ removedAt: at(1), removedBy: `token ${hexId(fakeMemberId('m3'))}` }, ['member m3: removed m3']],
    [{ promotedAt: 'never' }, []]
  ]
  for (const [record, expected] of cases) t.same(listOutcomes(record), expected, JSON.stringify(record))
})

t.test('a removal or an eviction appears only once the member is gone', async t => {
  t.same(listOutcomes({ removedAt: at(1) }, [voter('m3')]), [])
  t.same(listOutcomes({ evictingAt: at(1) }, [voter('m3')]), [])
})

t.test('a join shows that another tool has removed its member', async t => {
  t.same(listOutcomes({ promotedAt: at(1) }, [voter('m1')]), ['token k3x9ab: m3 joined: no longer a member'])
  t.same(listOutcomes({ promotedAt: at(1) }, [voter('m3')]), ['token k3x9ab: m3 joined'])
})

t.test('the text in a join record is bounded', async t => {
  const [line = ''] = listOutcomes({ node: 'n '.repeat(9_000), removedAt: at(1), message: 'm '.repeat(9_000) })
  t.ok(line.length < 1_100)
})

t.test('events and records are merged newest first, and each action has its own limit', async t => {
  const toEvent = (action: HistoryEvent['action'], second: number): HistoryEvent =>
    ({ at: at(second), actor: 'alice@m1', action, subject: String(second) })
  const joins = Array.from({ length: MAX_EVENTS_PER_ACTION }, (_, index) => toEvent('join', 10 + index))
  const joined = [...records({ m3: { promotedAt: at(500) } }).values()]
  const subjects = mergeHistory([toEvent('restore', 0), ...joins], joined, []).map(({ subject }) => subject)
  t.same([subjects.length, subjects[0], ...subjects.slice(-2)], [MAX_EVENTS_PER_ACTION + 1, 'm3', '11', '0'])
})

t.test('a pause and its end are recorded, but not the end of no pause', async t => {
  const store = createMemoryStore()
  await setPause(store, undefined, 'carol@m3')
  await setPause(store, createPause('alice@m1', 'moving racks'))
  await setPause(store, undefined, 'bob@m2')
  t.same(await readLines(store), ['alice@m1: paused admission: moving racks', 'bob@m2: resumed admission'])
})

t.test('a full database does not prevent the end of a pause', async t => {
  const store = createMemoryStore()
  await setPause(store, createPause('alice@m1'))
  store.injectFaults((_call, txn) => txn?.failure?.some(({ op }) => op === 'put') === true
    ? fail('no-space', 'database space exceeded')
    : undefined)
  t.equal(await setPause(store, undefined, 'bob@m2'), undefined)
  t.notOk(store.keys().some(({ key }) => key === 'pause'))
})

t.test('a change of the settings is recorded once, even if its response is lost', async t => {
  const store = createMemoryStore()
  await updateSettings(store, () => ({ 'max-members': '5', 'start-timeout': '1m' }))
  store.injectFaults((_call, txn) => {
    const isWrite = txn?.success.some(({ op }) => op === 'put') === true
    return isWrite ? { ...fail('ambiguous', 'timed out'), applied: true } : undefined
  })
  t.ok((await updateSettings(store, () => ({ 'max-members': '9' }), undefined, 'bob@m2')).ok)
  t.same(await readLines(store), ['bob@m2: set max-members=9 (was 5), start-timeout=default (was 1m)'])
})

t.test('a client certificate is recorded when it is issued and when it is forgotten', async t => {
  const store = createMemoryStore()
  const times = { issuedAtMs: 0, expiresAtMs: 1, ttlMs: 1 }
  await forgetClient(store, { name: 'unknown' })
  await recordClient(store, { name: 'patroni', host: 'm1', directory: '/pki', hasCommonName: true, ...times })
  await forgetClient(store, { name: 'patroni' })
  t.same((await readLines(store)).map(line => line.replace(/^.*@.*: /, '')),
    ['forgot the client certificate of patroni', 'issued a client certificate for patroni'])
})

t.test('the page\'s copy is read again after a change, and outlasts a failed read', async t => {
  const store = createMemoryStore()
  const listEvents = trackEvents(store)
  const poll = async (): Promise<number> => {
    await setImmediate()
    listEvents()
    await setImmediate()
    return listEvents().length
  }
  t.same([await poll(), await poll(), store.calls.length], [0, 0, 1])
  await recordEvent(store, { actor: 'alice@m1', action: 'defrag', subject: 'm1' })
  t.equal(await poll(), 1)
  store.injectFaults(() => fail('ambiguous', 'timed out'))
  store.emit({ kind: 'lost' })
  t.equal(await poll(), 1)
})
