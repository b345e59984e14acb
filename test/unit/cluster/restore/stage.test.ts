import t from 'tap'
import { SETTINGS_KEY } from '../../../../src/admission/state/stored-settings.ts'
import type { StagingEtcd } from '../../../../src/cluster/bootstrap/staging.ts'
import { listTrialFlags, selectTokens, warnOfDroppedSettings } from '../../../../src/cluster/restore/stage.ts'
import type { Settings } from '../../../../src/config/settings.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { EtcdResult, TxnReply } from '../../../../src/lib/etcd.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'

const KEPT: Settings = { 'max-members': '5' }

function replyWith (settings: Settings): EtcdResult<TxnReply> {
  const value = JSON.stringify(settings)
  const pair = { key: SETTINGS_KEY, value, createRevision: 1n, modRevision: 1n, version: 1, leaseId: '0' }
  return ok({ revision: 1n, succeeded: true, reads: [[pair], []] })
}

async function listWarnings (reply: EtcdResult<TxnReply>): Promise<unknown[]> {
  const store = { readLocal: async () => reply } as unknown as StagingEtcd['store']
  const events: unknown[] = []
  await warnOfDroppedSettings({ store }, { format: 'local', settings: KEPT }, event => events.push(event))
  return events
}

t.test('a restore names the settings of the restored data that it discards', async t => {
  t.same(await listWarnings(replyWith(KEPT)), [])
  t.match(await listWarnings(replyWith({ 'max-members': '7' })), [{ message: /max-members=7.*settings set/ }])
})

t.test('a restore does not take unreadable settings for absent ones', async t => {
  t.match(await listWarnings(fail('timed-out', 'no response')), [{ message: /cannot read.*no response.*settings set/ }])
})

t.test('the trial start elects its member quickly, unless that would hide the configured timing from etcd', async t => {
  const listTiming = (etcdFlags: string[], settings: Settings): string[] =>
    listTrialFlags({ etcdFlags, settings }).filter(flag => /heartbeat|election/.test(flag))
  t.same(listTiming([], KEPT), ['--heartbeat-interval=10', '--election-timeout=50'])
  t.same(listTiming(['--heartbeat-interval=900'], KEPT), ['--heartbeat-interval=900'])
  t.same(listTiming([], { 'election-timeout': '5000' }), ['--election-timeout=5000'])
})

t.test('staging keeps only the named tokens, and lists the valid viewer tokens that it deletes', async t => {
  const store = createMemoryStore()
  const put = async (key: string, value: object): Promise<unknown> =>
    store.txn({ compare: [], success: [{ op: 'put', key, value: JSON.stringify(value) }] }, { timeoutMs: 1_000 })
  const putToken = async (id: string, fields: object): Promise<unknown> =>
    put(`tokens/${id}`, { id, hash: '', usedBy: [], createdAt: '', ...fields })
  await putToken('viewer', { role: 'viewer' })
  await putToken('expird', { role: 'viewer', expiresAt: '2020-01-01T00:00:00.000Z' })
  await putToken('admin1', { role: 'admin' })
  await putToken('joiner', { role: 'controller' })
  const select = async (keptTokenIds: string[], source: StagingEtcd['store'] = store): Promise<unknown> => {
    const selected = await selectTokens({ store: source }, { keptTokenIds })
    return selected.ok ? selected.value : 'retry'
  }

  t.same(await select([]), { keptKeys: [], viewerTokens: { keptIds: [], deletedIds: ['viewer'] } })
  t.match(await select(['viewer']), { keptKeys: ['tokens/viewer'], viewerTokens: { keptIds: ['viewer'] } })
  const unreadable = { ...store, readLocal: async () => fail('timed-out', 'no response') }
  t.same(await select([], unreadable), { keptKeys: [], viewerTokens: { keptIds: [], deletedIds: [] } })
  t.same(await select(['joiner'], unreadable), 'retry')
})
