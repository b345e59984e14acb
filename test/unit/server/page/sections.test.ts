import t from 'tap'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { renderSections, renderUnavailable } from '../../../../src/server/page/sections.ts'
import { dead, fakeMemberId, policy, records, lockHeldFor, unstarted, view, voter } from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]

t.test('the page alone says what is wrong, and what to do', async t => {
  const neverStarts = view([...three, unstarted('m4', { unreachableForMs: 60_000 })], {
    lock: lockHeldFor('m4'),
    records: records({ m4: {} })
  })
  const table: Record<string, readonly [now: ClusterView, says: RegExp]> = {
    'all is well': [view(three), /3 voters: one more may fail.*next controller that asks is let in/s],
    'a voter is down': [
      view([m1, m2, dead(m3)]),
      new RegExp(
        'none of those alive may fail.*m3 \\(\\w+\\) does not answer.*' +
        'Start it\\..*<code>lockkeeper member remove \\w+</code>',
        's'
      )
    ],
    'no quorum': [view([m1, dead(m2), dead(m3)], { stale: true }), /No quorum.*m2 .*Start it: without a quorum/s],
    'a joiner never starts': [
      neverStarts,
      /m4 was let in, but is not a voter yet: it has not started.*Read its log.*https:\/\/m4\.example:2380/s
    ],
    'NOSPACE': [view(three, { alarms: ['NOSPACE'] }), /alarm NOSPACE.*defragment.*<code>etcdctl alarm disarm/s],
    'paused': [
      view(three, { pause: { user: 'me', reason: 'an upgrade', since: '' } }),
      /paused by me: an upgrade.*<code>lockkeeper resume/s
    ],
    'a full cluster':
      [view(['1', '2', '3', '4', '5', '6', '7'].map(name => voter(name))), /the limit is 7.*Remove a member/s]
  }
  for (const [what, [now, says]] of Object.entries(table)) t.match(renderSections(now, policy).summary, says, what)
})

t.test('what comes from others is text, whatever it is, and ends no attribute', async t => {
  const name = '"\' onload=alert(1) `><img src=x onerror=alert(1)>'
  const hostile = { node: name, peerAddress: name, replica: name, since: name }
  const now = view([voter(name, { peerUrls: [name], version: name }), dead(voter(name)), unstarted('n')], {
    records: records({ [name]: { message: name, addedAt: name, evictedAt: name }, n: { node: name, addedAt: name } }),
    lock: { value: { ...hostile, memberId: fakeMemberId('n'), message: name }, createRevision: 5n },
    queue: [{ ...hostile, key: name, createRevision: 6n, leaseId: '1' }],
    replicas: [{ id: name, address: name, version: name, caFingerprint: name }],
    pause: { user: name, reason: name, since: name }
  })
  for (const [id, part] of Object.entries({ ...renderSections(now, policy), ...renderUnavailable(mustWait('NoQuorum', name)) })) {
    t.match(part, /onload/, `${id} has it`)
    t.notMatch(part, /<img|onload=/, id)
  }
})
