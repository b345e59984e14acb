import t from 'tap'
import { parseClaim } from '../../../../src/platforms/kubernetes/claim.ts'
import type { Claim } from '../../../../src/platforms/kubernetes/claim.ts'
import { replaced } from '../../member/notices.ts'

const idlePods = [{ name: 'etcd-1', uid: 'u1', isEmpty: true }]
const OPEN: Claim = { state: 'open', founder: 'etcd-1', volumeId: 'v', idlePods }
const CLOSED: Claim = { state: 'closed', clusterId: 'b', notices: [replaced('a', 'b', 100)], idlePods }

const parse = (claim: object): Claim | undefined => parseClaim(JSON.stringify(claim))

t.test('a claim is read as it was written', async t => {
  for (const claim of [OPEN, CLOSED]) t.strictSame(parse(claim), claim)
})

t.test('any claim that names a cluster is closed', async t => {
  t.strictSame(parse({ clusterId: 'abc' }), { state: 'closed', clusterId: 'abc', notices: [], idlePods: [] })
  t.strictSame(parse({ ...OPEN, clusterId: 'abc' }), { state: 'closed', clusterId: 'abc', notices: [], idlePods })
})

t.test('a malformed claim is not mistaken for an open one', async t => {
  for (const claim of [
    {}, { clusterId: '' }, { ...OPEN, clusterId: 1 }, { ...OPEN, state: 'closed' }, { ...OPEN, idlePods: ['etcd-1'] },
    { ...CLOSED, notices: [{}] }
  ]) t.equal(parse(claim), undefined, JSON.stringify(claim))
  t.equal(parseClaim(''), undefined)
})
