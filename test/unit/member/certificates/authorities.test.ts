import t from 'tap'
import type { Test } from 'tap'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { Store } from '../../../../src/lib/etcd.ts'
import {
  readCaExpiry, renewCas, requireCasInstalled, syncCas
} from '../../../../src/member/certificates/authorities.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { createCa, reissueCa } from '../../../../src/pki/certificates.ts'
import { storeCas } from '../../../../src/pki/trust/member-store.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const OPTIONS = { timeoutMs: 1_000 }
const ca = await createCa('etcd-ca', new Date(Date.now() - 3_640 * 24 * 3_600_000))

async function createNode (t: Test, key: string | undefined): Promise<MemberDir> {
  const memberDir = new MemberDir(scratchDirectory(t))
  await storeCas(memberDir, { ca: { cert: ca.cert, key }, clusterCa: undefined })
  return memberDir
}

t.test('a renewed CA reaches the other nodes, and no client can undo or forge a renewal', async t => {
  const { store } = createFakeCluster([])
  const [first, second] = [await createNode(t, ca.key), await createNode(t, ca.key)]
  const keyless = await createNode(t, undefined)
  const put = async (value: string): Promise<unknown> =>
    store.txn({ compare: [], success: [{ op: 'put', key: 'cas', value }] }, OPTIONS)
  const oldExpiry = await readCaExpiry(first)
  await syncCas(first, store)
  const read = await store.readLocal([{ op: 'get', key: 'cas' }], OPTIONS)
  const oldRecord = read.ok ? read.value.reads[0]![0]!.value : ''

  await put(JSON.stringify({ ...JSON.parse(oldRecord) as object, certs: [await reissueCa(ca)] }))
  await syncCas(keyless, store)
  t.equal(await readCaExpiry(keyless), oldExpiry, 'a record with a wrong signature is ignored')

  await renewCas(first, undefined, async () => undefined)
  const newExpiry = await readCaExpiry(first)
  t.not(newExpiry, oldExpiry)
  await syncCas(first, store)
  await syncCas(second, store)
  t.equal(await readCaExpiry(second), newExpiry)

  await put(oldRecord)
  await syncCas(second, store)
  await syncCas(keyless, store)
  t.strictSame([await readCaExpiry(second), await readCaExpiry(keyless)], [newExpiry, newExpiry], 'after a replay')
})

t.test('a renewal is published although other syncs write at the same time', async t => {
  const { store } = createFakeCluster([])
  const [first, second] = [await createNode(t, ca.key), await createNode(t, ca.key)]
  await renewCas(first, undefined, async () => undefined)
  const rivals = [second, first]
  const contested: Store = Object.assign(Object.create(store) as Store, {
    async txn (...args: Parameters<Store['txn']>) {
      const rival = rivals.shift()
      if (rival !== undefined) await syncCas(rival, store)
      return store.txn(...args)
    }
  })
  t.same(await syncCas(first, contested), ok(true))
  t.same(rivals, [], 'both have written first')
  await syncCas(second, store)
  t.equal(await readCaExpiry(second), await readCaExpiry(first))
})

t.test('a write without a response is read back, and repeated only once', async t => {
  const timedOut = fail('ambiguous', 'no response')
  for (const [isApplied, result, expectedWrites] of [[true, ok(true), 1], [false, timedOut, 2]] as const) {
    const { store } = createFakeCluster([])
    let writes = 0
    const silent: Store = Object.assign(Object.create(store) as Store, {
      async txn (...args: Parameters<Store['txn']>) {
        writes += 1
        if (isApplied) await store.txn(...args)
        return timedOut
      }
    })
    t.same(await syncCas(await createNode(t, ca.key), silent), result)
    t.equal(writes, expectedWrites)
  }
})

t.test('a repeated bootstrap rejects a --pki-dir that it would ignore', async t => {
  const memberDir = await createNode(t, ca.key)
  const offer = async (bundle: string): Promise<void> => requireCasInstalled(memberDir, [{ file: 'ca.crt', bundle }])
  await t.resolves(offer(ca.cert))
  await t.rejects(offer(await reissueCa(ca, new Date(Date.now() - 3_600_000))), /cert renew-ca/)
  await t.rejects(offer((await createCa('etcd-ca')).cert), /not a CA of this one/)
  await renewCas(memberDir, undefined, async () => undefined)
  await t.resolves(offer(ca.cert), 'the original directory still works after a renewal')
})
