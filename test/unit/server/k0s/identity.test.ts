import t from 'tap'
import { memberIdFromHex } from '../../../../src/lib/etcd.ts'
import { deriveClusterId, findOrigin, judgeIdentity } from '../../../../src/server/k0s/identity.ts'
import type { ClusterIdentity, IdentityFacts } from '../../../../src/server/k0s/identity.ts'
import { view, voter } from '../../../support/views.ts'

const current = { ok: true, uid: 'b' } as const

const TABLE: Readonly<Record<string, readonly [IdentityFacts, ClusterIdentity['kind']]>> = {
  'a restored founder is in the same cluster': [{ recordedUid: 'b', current, origin: 'restored' }, 'confirmed'],
  'so is a founder that has only restarted': [{ recordedUid: 'b', current, origin: 'bootstrapped' }, 'confirmed'],
  'the first cluster is recorded': [{ recordedUid: undefined, current, origin: 'bootstrapped' }, 'new'],
  'so is another cluster that the controller joined': [{ recordedUid: 'a', current, origin: 'joined' }, 'new'],
  'or that it restored from a backup': [{ recordedUid: 'a', current, origin: 'restored' }, 'new'],
  'another cluster that it created is not': [{ recordedUid: 'a', current, origin: 'bootstrapped' }, 'rebootstrapped'],
  'nor is one that is still empty':
    [{ recordedUid: 'a', current: { ok: true, uid: undefined }, origin: 'bootstrapped' }, 'rebootstrapped'],
  'a first cluster cannot be recorded while it is empty':
    [{ recordedUid: undefined, current: { ok: true, uid: undefined }, origin: 'bootstrapped' }, 'unknown'],
  'silence from etcd proves nothing': [{ recordedUid: 'a', current, origin: undefined }, 'unknown'],
  'silence from Kubernetes proves nothing':
    [{ recordedUid: 'a', current: { ok: false, message: 'timed out' }, origin: 'bootstrapped' }, 'unknown']
}

for (const [name, [facts, expected]] of Object.entries(TABLE)) {
  t.test(name, async t => {
    t.equal(judgeIdentity(facts).kind, expected)
  })
}

t.test('a founder counts as restored only if its revision is ahead of its log', async t => {
  const status = { dbSizeBytes: 1, leader: undefined, raftIndex: 100n, raftAppliedIndex: 100n, errors: [] }
  function find (revision: bigint | undefined, isFounder = true): IdentityFacts['origin'] {
    const local = voter('a', { clientUrls: ['https://127.0.0.1:2379'], status: { ...status, revision } })
    return findOrigin(view([local], { clusterId: isFounder ? deriveClusterId(local.id) : '1' }))
  }
  t.equal(find(101n), 'restored')
  t.equal(find(100n), 'bootstrapped')
  t.equal(find(undefined), undefined)
  t.equal(find(100n, false), 'joined')
  t.equal(findOrigin(view([voter('a')], { stale: true })), undefined)
})

t.test('derives the cluster ID that etcd reports with its default flags', async t => {
  t.equal(BigInt(deriveClusterId(memberIdFromHex('8e9e05c52164694d')!)).toString(16), 'cdf818194e3a8c32')
})
