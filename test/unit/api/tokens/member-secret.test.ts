import t from 'tap'
import type { ClusterView, JoinRecord } from '../../../../src/admission/rules/types.ts'
import { authenticateMember, formatMemberToken } from '../../../../src/api/tokens/member-secret.ts'
import { hashSecret } from '../../../../src/api/tokens/token.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
import { setUp } from '../../support/admission.ts'
import { fakeSecret } from '../../support/requests.ts'
import { view, voter } from '../../../support/views.ts'

t.test('rejects a member only on the evidence of a fresh view', async t => {
  const member = voter('a')
  const secretHash = hashSecret(fakeSecret('a'))
  const record: JoinRecord =
    { memberId: member.id, node: 'a', peerAddress: '', origin: 'request', addedAt: '', secretHash }
  const withMember = view([voter('m1'), member], { records: new Map([[member.id, record]]) })
  const withoutMember = view([voter('m1')])
  const cases: Record<string, readonly [cached: ClusterView, fresh: ClusterView | undefined, kind: string]> = {
    'known, while etcd is down': [withMember, undefined, 'known'],
    'just admitted by another server': [withoutMember, withMember, 'known'],
    'not a member': [withoutMember, withoutMember, 'unknown'],
    'not known, during an election': [withoutMember, { ...withoutMember, stale: true }, 'unavailable'],
    'not known, while etcd is down': [withoutMember, undefined, 'unavailable']
  }
  const bearer = formatMemberToken(hexId(member.id), fakeSecret('a'))
  for (const [name, [cached, fresh, kind]] of Object.entries(cases)) {
    const source = { readCached: async () => cached, readFresh: async () => fresh }
    t.equal((await authenticateMember(bearer, source))?.kind, kind, name)
  }
})

t.test('guessed member secrets cause one read of the cluster per second', async t => {
  const { cluster, views, refreshThrottled } = await setUp(t)
  await cluster.clock.advance(10_000)
  let refreshCount = 0
  views.onRefresh(() => { refreshCount++ })
  const source = { readCached: async () => views.latest(), readFresh: refreshThrottled }
  for (let elapsedMs = 0; elapsedMs < 2_500; elapsedMs += 50) {
    void authenticateMember(formatMemberToken('1', fakeSecret('a')), source)
    await cluster.clock.advance(50)
  }
  t.equal(refreshCount, 3)
})
