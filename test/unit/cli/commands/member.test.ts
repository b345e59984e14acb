import t from 'tap'
import { findMember } from '../../../../src/admission/find-member.ts'
import { reportMembers } from '../../../../src/api/status/report.ts'
import { describeExemptVoters, describeOutageAfterRemoval } from '../../../../src/cli/commands/member.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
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

t.test('warns only if a removal counts on a voter that can give no proof', async t => {
  const exempt = voter('m3', { peer: 'unidentified', isClientPortClosed: true })
  const [m2, learner] = [voter('m2'), unstarted('m4')]
  const cluster = view([voter('m1'), m2, exempt, learner])
  t.match(describeExemptVoters(cluster, m2), /writes reach m3 \(\w+\), because/)
  t.equal(describeExemptVoters(cluster, exempt), undefined)
  t.equal(describeExemptVoters(cluster, learner), undefined)
})

t.test('blames the endpoints after a removal only if none of them responds', async t => {
  const endpoints = ['https://m1.example:2379']
  const stale = view([voter('m1'), voter('m2', { alive: false, ready: false })], { stale: true })
  t.match(describeOutageAfterRemoval(stale, endpoints), /^after the removal, .*m2/)
  t.match(describeOutageAfterRemoval(undefined, endpoints), 'no longer available at https://m1.example:2379')
})
