import t from 'tap'
import {
  evaluateOwnership, findOwner, isTokenExhausted, selectHostProof, summarizeFailedJoins
} from '../../../../src/admission/rules/ownership.ts'
import type { JoinRecord, JoinRequest } from '../../../../src/admission/rules/types.ts'
import { fakePeerUrl, learner, records, request, unstarted, view, voter } from '../../../support/views.ts'

const [m1, n] = [voter('m1'), voter('n')]
const token = { id: 't', node: undefined, uses: undefined }
const owned = (record: Partial<JoinRecord>, member = n) => view([m1, member], { records: records({ n: record }) })

t.test('ownership needs the secret, or the member\'s name and a usable token', async t => {
  const ownership = (record: Partial<JoinRecord>, overrides: Partial<JoinRequest>, member = n): string =>
    evaluateOwnership(owned(record, member), member, request('n', overrides))
  const boundToOther = { node: 'other', token: { ...token, node: 'other' } }
  t.equal(ownership({ secretHash: 's' }, { secretHash: 's' }), 'secret')
  t.equal(ownership({ tokenId: 't' }, { token }), 'same-token')
  t.equal(ownership({}, {}), 'same-token', 'tokens are disabled')
  t.equal(ownership({ tokenId: 't' }, {}), 'none')
  t.equal(ownership({ tokenId: 't', secretHash: 's' }, { token }), 'none', 'the joiner omits the secret')
  t.equal(ownership({ origin: 'adopted' }, {}), 'none', 'the member has no owner')
  t.equal(ownership({ origin: 'adopted' }, { secretHash: 's' }), 'none', 'the member has no secret')
  t.equal(ownership({}, { token: { ...token, node: 'n' } }), 'bound-token')
  t.equal(ownership({ tokenId: 't' }, { token: { ...token, node: 'n', uses: 1 } }), 'none', 'the token is exhausted')
  t.equal(ownership({}, boundToOther), 'none', 'the member has another name')
  t.equal(ownership({}, boundToOther, unstarted('n')), 'none', 'the member was added for another name')
  t.equal(ownership({ origin: 'adopted' }, boundToOther, unstarted('n')), 'bound-token', 'the member has no name yet')
})

t.test('a host proof needs the member\'s name and URL, and a node with a secret must answer a challenge', async t => {
  const proof = (record: Partial<JoinRecord>, overrides: Partial<JoinRequest>): unknown =>
    selectHostProof(owned(record), request('n', overrides))
  t.same(proof({ secretHash: 's' }, { challenge: 'c' }), { kind: 'challenge', member: n.id })
  t.same(proof({}, { token }), { kind: 'source-address', member: n.id })
  t.equal(proof({ secretHash: 's' }, {}), undefined)
  t.equal(proof({}, { secretHash: 's' }), undefined)
  t.equal(proof({}, { node: 'other' }), undefined)
  t.equal(proof({}, { peerUrl: fakePeerUrl('other') }), undefined)
  t.equal(proof({ tokenId: 't' }, { token: { ...token, uses: 1 } }), undefined)
})

t.test('the pending owner owns only the member at its peer URL', async t => {
  const cluster = view([m1, n], { pendingOwner: { node: 'n', peerAddress: fakePeerUrl('N') } })
  t.equal(findOwner(cluster, n)?.node, 'n')
  t.equal(findOwner(cluster, m1), undefined)
})

t.test('a token is used once for each of its members that became a voter', async t => {
  const history = records({ n: { tokenId: 't' }, removed: { tokenId: 't', promotedAt: 'then' }, m1: { tokenId: 'u' } })
  const isExhausted = (uses: number, member = n): boolean =>
    isTokenExhausted(view([m1, member], { records: history }), { ...token, uses })
  t.same([isExhausted(2), isExhausted(3), isExhausted(2, learner('n'))], [true, false, false])
})

t.test('a join has failed if it ended in eviction, until the same peer URL joins again', async t => {
  const failed = { tokenId: 't', evictedAt: 'then' }
  const history = records({
    a: failed,
    b: failed,
    retry: { peerAddress: fakePeerUrl('b') },
    promoted: { ...failed, promotedAt: 'then' },
    pending: { tokenId: 't' }
  })
  const summary = summarizeFailedJoins(view([m1], { records: history }))
  t.same([...summary.countByToken], [['t', 2]])
  t.same([...summary.peerUrls], [fakePeerUrl('a')])
  t.equal(summarizeFailedJoins(view([], { records: history })), summary, 'the summary is cached')
})
