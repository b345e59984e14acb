import t from 'tap'
import type { SettingsVersion } from '../../../../src/admission/rules/types.ts'
import {
  readClusterConfig, readFlagReports, repairSettings, reportFlags, updateSettings
} from '../../../../src/admission/state/stored-settings.ts'
import type { Store } from '../../../../src/lib/etcd.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'

const LOST = { kind: 'ambiguous', message: 'deadline exceeded' } as const

async function write (store: Store, key: string, value?: string): Promise<void> {
  const op = value === undefined ? { op: 'delete', key } as const : { op: 'put', key, value } as const
  await store.txn({ compare: [], success: [op] }, { timeoutMs: 1_000 })
}

async function readStored (store: Store): Promise<SettingsVersion | undefined> {
  const read = await readClusterConfig(store, 1_000)
  return read.ok ? read.value.settingsSource.version : undefined
}

/** Stores two versions of the settings, and deletes the key. */
async function loseSettings (store: Store): Promise<{ older: SettingsVersion, newer: SettingsVersion }> {
  await updateSettings(store, () => ({ a: 'older' }))
  const older = (await readStored(store))!
  await updateSettings(store, () => ({ a: 'newer' }))
  const newer = (await readStored(store))!
  await write(store, 'settings')
  return { older, newer }
}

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

t.test('empty settings are stored, so that they differ from lost ones', async t => {
  const store = createMemoryStore()
  await updateSettings(store, () => ({}))
  t.strictSame((await readStored(store))?.settings, {})
})

t.test('an update after the loss keeps the other settings', async t => {
  const store = createMemoryStore()
  const { newer } = await loseSettings(store)
  await updateSettings(store, current => ({ ...current, b: '1' }), newer)
  t.same((await readStored(store))?.settings, { a: 'newer', b: '1' })
})

t.test('the newest copy prevails, in whichever order the nodes write theirs back', async t => {
  for (const order of [['older', 'newer', 'older'], ['newer', 'older']] as const) {
    const store = createMemoryStore()
    const copies = await loseSettings(store)
    for (const name of order) await repairSettings(store, copies[name])
    t.same(await readStored(store), copies.newer, order.join(', '))
  }
})

t.test('a repair replaces a malformed record, but never one that an operator has written since', async t => {
  const store = createMemoryStore()
  const { older, newer } = await loseSettings(store)
  await write(store, 'settings', 'garbage')
  t.same(await repairSettings(store, older), { ok: true, value: true })
  await Promise.all([repairSettings(store, newer), write(store, 'settings', '{}')])
  t.same(await repairSettings(store, newer), { ok: true, value: false })
  t.strictSame((await readStored(store))?.settings, {})
})

t.test('a copy with a revision from the future does not outrank later copies', async t => {
  const store = createMemoryStore()
  await repairSettings(store, { settings: { a: '1' }, revision: 1_000 })
  t.has(await readStored(store), { revision: Number(store.keys()[0]!.modRevision) })
})

t.test('a member rewrites its report only if it has changed, and deletes those of former members', async t => {
  const store = createMemoryStore()
  await reportFlags(store, 'a', { x: '1' }, ['a'])
  await reportFlags(store, 'b', { x: '2' }, ['b'])
  await reportFlags(store, 'b', { x: '2' }, ['b'])
  t.same(await readFlagReports(store, ['a', 'b']), { ok: true, value: new Map([['b', { x: '2' }]]) })
  t.equal(store.keys()[0]?.version, 1)
})

t.test('only the reports of the given members are read', async t => {
  const store = createMemoryStore()
  for (const id of ['a', 'ab', 'c']) await write(store, `member-flags/${id}`, JSON.stringify({ x: id }))
  const value = new Map([['a', { x: 'a' }], ['c', { x: 'c' }]])
  t.same(await readFlagReports(store, ['a', 'b', 'c']), { ok: true, value })
})
