import t from 'tap'
import { readFlagReports, reportFlags, updateSettings } from '../../../../src/admission/state/stored-settings.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'

const LOST = { kind: 'ambiguous', message: 'deadline exceeded' } as const

t.test('concurrent updates of different settings are both kept', async t => {
  const store = createMemoryStore()
  await Promise.all(['a', 'b'].map(async name => updateSettings(store, current => ({ ...current, [name]: '1' }))))
  t.match(await updateSettings(store, current => current), { ok: true, value: { after: { a: '1', b: '1' } } })
})

t.test('an update succeeds if its response is lost, and still reports the previous value', async t => {
  const store = createMemoryStore()
  store.injectFaults((_call, txn) => txn?.compare.length === 1 ? { failure: LOST, applied: true } : undefined)
  t.same(await updateSettings(store, () => ({ a: '1' })), { ok: true, value: { before: {}, after: { a: '1' } } })
})

t.test('an update reports an unknown outcome if etcd becomes unreachable after the write was sent', async t => {
  const store = createMemoryStore()
  const failures = [undefined, LOST, { kind: 'never-sent', message: 'refused' } as const]
  store.injectFaults(() => {
    const failure = failures.shift()
    return failure && { failure }
  })
  t.same(await updateSettings(store, () => ({ a: '1' })), { ok: false, failure: LOST })
})

t.test('a member rewrites its report only if it has changed, and deletes those of former members', async t => {
  const store = createMemoryStore()
  await reportFlags(store, 'a', { x: '1' }, ['a'])
  await reportFlags(store, 'b', { x: '2' }, ['b'])
  await reportFlags(store, 'b', { x: '2' }, ['b'])
  t.same(await readFlagReports(store), { ok: true, value: new Map([['b', { x: '2' }]]) })
  t.equal(store.keys()[0]?.version, 1)
})
