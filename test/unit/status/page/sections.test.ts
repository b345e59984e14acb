import t from 'tap'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { renderSections, renderUnavailable } from '../../../../src/status/page/sections.ts'
import { dead, fakeMemberId, lockHeldFor, policy, records, unstarted, view, voter } from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const threeVoters = [m1, m2, m3]

t.test('the summary reports each problem together with its remediation', async t => {
  const neverStarts = view([...threeVoters, unstarted('m4', { unreachableForMs: 60_000 })], {
    lock: lockHeldFor('m4'),
    records: records({ m4: {} })
  })
  const cases: Record<string, readonly [clusterView: ClusterView, expected: RegExp]> = {
    'a healthy cluster': [view(threeVoters), /3 voters, failure tolerance: 1.*Ready to admit/s],
    'a voter is down': [
      view([m1, m2, dead(m3)]),
      /failure tolerance: 0.*m3 \(\w+\) is down.*Start.*<code>lockkeeper member remove \w+<\/code>/s
    ],
    'no quorum': [view([m1, dead(m2), dead(m3)], { stale: true }), /No quorum.*m2 .*Start.*without quorum/s],
    'a joiner never starts': [
      neverStarts,
      /m4 was admitted.*not started.*\blog\b.*https:\/\/m4\.example:2380/s
    ],
    'NOSPACE': [view(threeVoters, { alarms: ['NOSPACE'] }), /NOSPACE.*<code>lockkeeper defrag/s],
    'paused': [
      view(threeVoters, { pause: { user: 'me', reason: 'an upgrade', since: '' } }),
      /paused by me: an upgrade.*<code>lockkeeper resume/s
    ],
    'a full cluster':
      [view(['1', '2', '3', '4', '5', '6', '7'].map(name => voter(name))), /blocked.*\b7\b.*Remove a member/s]
  }
  for (const [name, [clusterView, expected]] of Object.entries(cases)) {
    t.match(renderSections(clusterView, policy).summary, expected, name)
  }
})

t.test('escapes untrusted strings in both text and attributes', async t => {
  const name = '"\' onload=alert(1) `><img src=x onerror=alert(1)>'
  const hostile = { node: name, peerAddress: name, replica: name, since: name }
  const clusterView = view([voter(name, { peerUrls: [name], version: name }), dead(voter(name)), unstarted('n')], {
    records: records({ [name]: { message: name, addedAt: name, evictedAt: name }, n: { node: name, addedAt: name } }),
    lock: { value: { ...hostile, memberId: fakeMemberId('n'), message: name }, createRevision: 5n },
    queue: [{ ...hostile, key: name, createRevision: 6n, leaseId: '1' }],
    replicas: [{ id: name, address: name, version: name, caFingerprint: name }],
    pause: { user: name, reason: name, since: name }
  })
  const outage = mustWait('NoQuorum', name)
  const sections = { ...renderSections(clusterView, policy), outage: renderUnavailable(outage).summary }
  for (const [id, fragment] of Object.entries(sections)) {
    t.match(fragment, /onload/, `${id} includes the escaped string`)
    t.notMatch(fragment, /<img|onload=/, id)
  }
})
