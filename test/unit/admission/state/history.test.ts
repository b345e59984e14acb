import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import {
  commitWithEvent, MAX_EVENTS_PER_ACTION, pruneEvents, putEvent, readEvents, recordEvent
} from '../../../../src/admission/state/history.ts'
import type { HistoryEvent } from '../../../../src/admission/state/history.ts'
import type { Store } from '../../../../src/lib/etcd.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'

const OPTIONS = { timeoutMs: 1_000 }
const PAUSE: HistoryEvent = {
  at: '2027-01-09T02:11:40.000Z', actor: 'alice@m1', action: 'pause', subject: '', reason: 'moving racks'
}

async function list (store: Store): Promise<HistoryEvent[]> {
  const read = await readEvents(store)
  if (!read.ok) throw new Error(read.failure.message)
  return read.value
}

async function put (store: Store, key: string, value: string): Promise<void> {
  await store.txn({ compare: [], success: [{ op: 'put', key, value }] }, OPTIONS)
}

t.test('an event that is written twice is recorded once', async t => {
  const store = createMemoryStore()
  await recordEvent(store, PAUSE)
  await recordEvent(store, PAUSE)
  await recordEvent(store, { ...PAUSE, actor: 'bob@m2' })
  t.strictSame(await list(store), [{ ...PAUSE, actor: 'bob@m2' }, PAUSE])
})

t.test('an event holds no token, and a long text is shortened', async t => {
  const store = createMemoryStore()
  await recordEvent(store, { ...PAUSE, subject: 'x '.repeat(5_000), reason: 'leaked abcdef.0123456789abcdef' })
  const [event] = await list(store)
  t.equal(event?.reason, 'leaked abcdef.[secret]')
  t.equal(event?.subject, `${'x '.repeat(250)}…`)
})

t.test('a full database drops the event, but not the change', async t => {
  const store = createMemoryStore()
  await put(store, 'pause', '{}')
  store.injectFaults((_call, txn) => {
    const hasPut = [...txn?.success ?? [], ...txn?.failure ?? []].some(({ op }) => op === 'put')
    return hasPut ? { failure: { kind: 'no-space', message: 'database space exceeded' } } : undefined
  })
  const success = [{ op: 'delete', key: 'pause' } as const, putEvent(PAUSE)]
  t.ok((await commitWithEvent(store, { compare: [], success }, OPTIONS)).ok)
  t.same(store.keys(), [])
})

t.test('a transaction whose outcome is unknown is not repeated', async t => {
  const store = createMemoryStore()
  store.injectFaults(() => ({ failure: { kind: 'ambiguous', message: 'deadline exceeded' } }))
  t.notOk((await commitWithEvent(store, { compare: [], success: [putEvent(PAUSE)] }, OPTIONS)).ok)
  t.same(store.calls, ['txn'])
})

t.test('each action keeps the events that were written last, whatever their times', async t => {
  const store = createMemoryStore()
  await recordEvent(store, PAUSE)
  const subjects = Array.from({ length: MAX_EVENTS_PER_ACTION + 20 }, (_, index) => String(index))
  for (const [index, subject] of subjects.entries()) {
    await recordEvent(store, { at: new Date(1e12 - index).toISOString(), actor: 'ci', action: 'token-create', subject })
  }
  const expected = ['', ...subjects.slice(20).reverse()]
  t.same((await list(store)).map(({ subject }) => subject), expected, 'before pruning')
  t.ok(await pruneEvents(store, ['pause', 'token-create']))
  t.same((await list(store)).map(({ subject }) => subject), expected)
  t.equal(store.keys().length, expected.length)
})

t.test('malformed events are skipped, and unknown fields are dropped', async t => {
  const store = createMemoryStore()
  const malformed = [{ at: 'never' }, { actor: 7 }, { subject: undefined }, { reason: 'x'.repeat(502) }]
  for (const [index, change] of malformed.entries()) {
    await put(store, `history/pause/${index}`, JSON.stringify({ ...PAUSE, ...change }))
  }
  await put(store, 'history/pause/text', 'not JSON')
  await put(store, 'history/unknown-action/1', JSON.stringify(PAUSE))
  await put(store, 'history/pause/newer', JSON.stringify({ ...PAUSE, action: 'restore', details: { nested: [] } }))
  t.strictSame(await list(store), [PAUSE])
})

t.test('the events of an earlier build open whole', async t => {
  const path = join(import.meta.dirname, '..', '..', '..', 'fixtures', '2a06c430', 'etcd-keys.json')
  const store = createMemoryStore()
  const pairs = Object.entries(JSON.parse(readFileSync(path, 'utf8')) as Record<string, string>)
  for (const [key, value] of pairs) await put(store, key, value)
  t.strictSame(await list(store), ['maintenance-begin', 'pause', 'resume', 'settings'].map((action, index) =>
    ({ action, reason: undefined, ...JSON.parse(pairs[index]![1]) as object })))
})
