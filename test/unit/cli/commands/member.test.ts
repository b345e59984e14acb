import t from 'tap'
import { findMember } from '../../../../src/cli/commands/member.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
import { reportMembers } from '../../../../src/status/report.ts'
import { records, unstarted, view, voter } from '../../../support/views.ts'

t.test('finds started and unstarted members by the name or ID that `member list` shows', async t => {
  const members = [voter('m1'), unstarted('m2'), unstarted('added-manually')]
  const cluster = view(members, { records: records({ m2: {} }) })
  const listed = reportMembers(cluster).members
  t.same(listed.map(({ name }) => name), ['m1', 'm2', hexId(members[2]!.id)])
  for (const { name, id } of listed) {
    for (const query of [name, id, id.toUpperCase()]) t.equal(hexId(findMember(cluster, query).id), id, query)
  }
})

t.test('rejects an ambiguous or unknown name', async t => {
  const members = [voter('m1'), voter('m2', { name: 'm1' })]
  t.throws(() => findMember(view(members), 'm1'), { code: 'MemberAmbiguous' })
  t.throws(() => findMember(view(members), 'm3'), { code: 'MemberNotFound', message: /m3/ })
})

t.test('prefers a matching ID over a matching name', async t => {
  const [genuine, impostor] = [voter('m1'), voter('m2', { name: hexId(voter('m1').id) })]
  t.equal(findMember(view([impostor, genuine]), hexId(genuine.id)), genuine)
  t.equal(findMember(view([impostor, genuine]), hexId(impostor.id)), impostor)
})
