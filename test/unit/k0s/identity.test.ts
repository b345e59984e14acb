import t from 'tap'
import { deriveClusterId, judgeIdentity } from '../../../src/k0s/identity.ts'
import type { ClusterIdentity, IdentityFacts } from '../../../src/k0s/identity.ts'
import { memberIdFromHex } from '../../../src/lib/etcd.ts'

const current = { ok: true, uid: 'b' } as const

const TABLE: Readonly<Record<string, readonly [IdentityFacts, ClusterIdentity['kind']]>> = {
  'a restored founder is in the same cluster': [{ recordedUid: 'b', current, isFounder: true }, 'confirmed'],
  'the first cluster is recorded': [{ recordedUid: undefined, current, isFounder: true }, 'new'],
  'so is another cluster that the controller joined': [{ recordedUid: 'a', current, isFounder: false }, 'new'],
  'another cluster that it created is not': [{ recordedUid: 'a', current, isFounder: true }, 'rebootstrapped'],
  'nor is one that is still empty':
    [{ recordedUid: 'a', current: { ok: true, uid: undefined }, isFounder: true }, 'rebootstrapped'],
  'a first cluster cannot be recorded while it is empty':
    [{ recordedUid: undefined, current: { ok: true, uid: undefined }, isFounder: true }, 'unknown'],
  'silence from etcd proves nothing': [{ recordedUid: 'a', current, isFounder: undefined }, 'unknown'],
  'silence from Kubernetes proves nothing':
    [{ recordedUid: 'a', current: { ok: false, message: 'timed out' }, isFounder: true }, 'unknown']
}

for (const [name, [facts, expected]] of Object.entries(TABLE)) {
  t.test(name, async t => {
    t.equal(judgeIdentity(facts).kind, expected)
  })
}

t.test('derives the cluster ID that etcd reports with its default flags', async t => {
  t.equal(BigInt(deriveClusterId(memberIdFromHex('8e9e05c52164694d')!)).toString(16), 'cdf818194e3a8c32')
})
