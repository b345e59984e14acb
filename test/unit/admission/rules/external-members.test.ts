import t from 'tap'
import { createExternalMemberDetector } from '../../../../src/admission/rules/external-members.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { fakePeerUrl, records, view, voter } from '../../../support/views.ts'

const before = [voter('a'), voter('b'), voter('c')]
const after = [...before, voter('d')]

function detect (...views: ClusterView[]): string[] {
  return [view(before), ...views].flatMap(createExternalMemberDetector()).map(({ name }) => name)
}

t.test('reports an unowned new member exactly once, even if it is adopted or removed', async t => {
  t.same(detect(view(after), view(after), view(after)), ['d'])
  t.same(detect(view(after), view(after, { records: records({ d: { origin: 'adopted' } }) })), ['d'])
  t.same(detect(view(after), view(before)), ['d'])
})

t.test('ignores the members that existed at startup', async t => {
  t.same(detect(view(before), view(before)), [])
})

t.test("ignores another replica's join, even if the member appears before its record", async t => {
  t.same(detect(view(after), view(after, { stale: true }), view(after, { records: records({ d: {} }) })), [])
})

t.test('ignores a member whose server crashed before writing its record', async t => {
  const orphaned = view(after, { pendingOwner: { node: 'd', peerAddress: fakePeerUrl('d') } })
  t.same(detect(orphaned, orphaned), [])
})

t.test('reports the name that the member has published since it appeared', async t => {
  t.same(detect(view([...before, voter('d', { name: '' })]), view(after)), ['d'])
})
