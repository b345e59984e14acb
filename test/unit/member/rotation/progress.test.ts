/** The end of a rotation, while a removed host writes to etcd. */
import { existsSync } from 'node:fs'
import t from 'tap'
import type { Test } from 'tap'
import { decodeJoinRecord } from '../../../../src/admission/state/records.ts'
import { hashSecret } from '../../../../src/api/tokens/token.ts'
import type { Op } from '../../../../src/lib/etcd.ts'
import {
  publishProgress, readProgress, settleRotation, withdrawProgress
} from '../../../../src/member/rotation/progress.ts'
import { sealProgress, signEnd } from '../../../../src/member/rotation/secrets.ts'
import { beginRotation, updateRotation } from '../../../../src/member/state/rotation-file.ts'
import { locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { CLUSTER_ID, connect, createNode, ETCD_CA, listed } from '../../cluster/rotation/helpers.ts'
import type { TestNode } from '../../cluster/rotation/helpers.ts'

/** Starts a rotation on two members. */
async function start (t: Test) {
  const store = createMemoryStore()
  const members = [listed(1), listed(2)]
  const nodes = [await createNode(t, 1), await createNode(t, 2)] as const
  const settle = async ({ memberDir, member }: TestNode): Promise<unknown> =>
    settleRotation(memberDir, member, connect(store, members))
  for (const node of nodes) {
    await beginRotation(node.memberDir, node.rotation)
    await node.renew()
    await settle(node)
  }
  const write = async (op: Op): Promise<unknown> => store.txn({ compare: [], success: [op] }, { timeoutMs: 1 })
  return {
    store,
    members,
    nodes,
    settle,
    write,
    put: async (key: string, value: unknown) =>
      write({ op: 'put', key, value: typeof value === 'string' ? value : JSON.stringify(value) }),
    listKeys: (prefix: string) => store.keys().map(({ key }) => key).filter(key => key.startsWith(prefix)),
    finish: async (node: TestNode) => {
      await updateRotation(node.memberDir, current => ({ ...current, phase: 'finished' }))
      await settle(node)
    }
  }
}

const isRotating = ({ memberDir }: TestNode): boolean => existsSync(locateMemberCas(memberDir).rotation)

t.test('the last member deletes all tokens, and replaces a planted secret', async t => {
  const { store, nodes: [first, second], settle, put, listKeys, finish } = await start(t)
  await finish(first)
  for (let index = 0; index < 250; index++) await put(`tokens/${index}`, 'planted')
  await put('pending-owner', 'planted')
  await put('joins/1', { memberId: '1', node: 'm1', peerAddress: '', origin: 'request', addedAt: '', secretHash: 'x' })
  await finish(second)
  t.same(listKeys('').sort(), ['joins/1', 'joins/2', 'rotated'])
  const hashes = store.keys().flatMap(pair => decodeJoinRecord(pair)?.secretHash ?? []).sort()
  t.same(hashes, [first, second].map(({ rotation }) => hashSecret(rotation.secret)).sort())

  await put('tokens/new', 'created since')
  await settle(first)
  t.same([first, second].map(isRotating), [false, false])
  t.same(listKeys('tokens/'), ['tokens/new'])
})

t.test('nothing that the old keys can write ends a rotation', async t => {
  const { members, nodes: [first, second], settle, put, finish } = await start(t)
  await put('rotation/2', { ...sealProgress(second.rotation, listed(2).id, 'started'), phase: 'finished' })
  await put('rotated', signEnd(CLUSTER_ID, 'abcdef', ETCD_CA.old.key))
  await finish(first)
  t.ok(isRotating(first), 'forged progress, and an end under the old key')

  await put('rotation/2', sealProgress(first.rotation, listed(1).id, 'finished'))
  await put('rotated', signEnd(CLUSTER_ID, 'former', ETCD_CA.next.key))
  await settle(first)
  t.ok(isRotating(first), 'another member\'s progress, and the end of another rotation')

  members.push({ ...listed(3), isLearner: true })
  await finish(second)
  t.ok(isRotating(second), 'a member that was added behind the servers\' back')
  members.pop()
  await settle(first)
  t.notOk(isRotating(first))
})

t.test('a member that has missed the end learns of it, even if that key was deleted', async t => {
  const { nodes: [first, second], settle, write, listKeys, finish } = await start(t)
  await finish(first)
  await finish(second)
  await write({ op: 'delete', key: 'rotated' })
  for (const node of [first, second, first]) await settle(node)
  t.notOk(isRotating(first))
  t.same(listKeys('rotation/'), [])
})

t.test('a purge whose response is lost is repeated', async t => {
  const { store, nodes: [first, second], settle, put, listKeys, finish } = await start(t)
  await finish(first)
  await put('tokens/planted', '')
  store.injectFaults((_call, txn) => txn?.success[0]?.op === 'delete'
    ? { failure: { kind: 'ambiguous', message: 'lost' } }
    : undefined)
  await t.rejects(finish(second), { code: 'CallFailed' })
  t.same(listKeys('rotated'), [])
  store.injectFaults(undefined)
  await settle(second)
  t.same(listKeys('tokens/'), [])
})

t.test('a member that has abandoned deletes its record', async t => {
  const { nodes: [first], settle, listKeys } = await start(t)
  await updateRotation(first.memberDir, current => ({ ...current, phase: 'abandoned' }))
  await settle(first)
  t.same(listKeys('rotation/'), ['rotation/2'])
})

t.test('of a simultaneous finish and abandon, only the first succeeds', async t => {
  for (const isFinishFirst of [true, false]) {
    const { store, members, nodes: [first, second] } = await start(t)
    const etcd = connect(store, members)
    const stored = await readProgress(etcd)
    const finish = async (): Promise<void> =>
      publishProgress(etcd, stored, sealProgress(first.rotation, members[0]!.id, 'finishing'))
    const abandon = async (): Promise<void> => withdrawProgress(etcd, stored, second.member)
    await (isFinishFirst ? finish() : abandon())
    await t.rejects(isFinishFirst ? abandon() : finish(), { code: 'CallFailed' })
  }
})
