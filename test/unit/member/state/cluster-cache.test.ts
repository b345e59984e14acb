import t from 'tap'
import { selectSharedFlags } from '../../../../src/member/state/cluster-cache.ts'

const runningFlags = { 'heartbeat-interval': '200', 'election-timeout': '1000' }
const overrides = { 'heartbeat-interval': '200' }

t.test('keeps the previous timing if etcd would reject a new setting together with a local flag', async t => {
  t.same(selectSharedFlags({ runningFlags }, { 'election-timeout': '500' }, overrides), runningFlags)
})

t.test('applies a new timing that is compatible with the local flags', async t => {
  t.same(selectSharedFlags({ runningFlags }, { 'election-timeout': '2000' }, overrides), { 'election-timeout': '2000' })
})

t.test('does not apply an inherited flag that is out of bounds', async t => {
  t.same(selectSharedFlags({ inheritedFlags: { 'quota-backend-bytes': '999999999999999' } }, {}), {})
})
