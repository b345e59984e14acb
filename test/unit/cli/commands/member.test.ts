import t from 'tap'
import { hexId } from '../../../../src/admission/rules/types.ts'
import { findMember } from '../../../../src/cli/commands/member.ts'
import { reportMembers } from '../../../../src/diagnostics/status-report.ts'
import { records, unstarted, view, voter } from '../../../support/views.ts'

t.test('a member is found by whatever `member list` calls it, also before it has started', async t => {
  const members = [voter('m1'), unstarted('m2'), unstarted('by hand')]
  const seen = view(members, { records: records({ m2: {} }) })
  const listed = reportMembers(seen).members
  t.same(listed.map(({ name }) => name), ['m1', 'm2', hexId(members[2]!.id)])
  for (const { name, id } of listed) {
    for (const wanted of [name, id, id.toUpperCase()]) t.equal(hexId(findMember(seen, wanted).id), id, wanted)
  }
})

t.test('two members of one name are told apart by their IDs', async t => {
  const twins = [voter('m1'), voter('m2', { name: 'm1' })]
  t.throws(() => findMember(view(twins), 'm1'), /give the ID/)
  t.throws(() => findMember(view(twins), 'm3'), /no member m3/)
})

t.test('an ID means its member, also where another one calls itself that', async t => {
  const [good, imitator] = [voter('m1'), voter('m2', { name: hexId(voter('m1').id) })]
  t.equal(findMember(view([imitator, good]), hexId(good.id)), good)
  t.equal(findMember(view([imitator, good]), hexId(imitator.id)), imitator)
})
