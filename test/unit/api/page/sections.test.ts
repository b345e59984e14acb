import t from 'tap'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { renderOutage } from '../../../../src/api/page/banner.ts'
import { renderSections } from '../../../../src/api/page/sections.ts'
import {
  dead, fakeMemberId, inMaintenance, lockHeldFor, policy, records, unreachable, unstarted, view, voter
} from '../../../support/views.ts'

const AT = '2027-01-09T02:11:40.000Z'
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

t.test('the banner follows the worst finding, and says whether admission is blocked', async t => {
  const fiveVoters = [...threeVoters, voter('m4'), voter('m5')]
  const joining = { lock: lockHeldFor('n'), records: records({ n: {} }) }
  const pause = { user: 'me', reason: 'an upgrade', since: '' }
  const cases: Record<string, readonly [clusterView: ClusterView, level: string, subtitle: string]> = {
    'healthy': [view(fiveVoters), 'ok', 'Ready to admit new members.'],
    'a join': [view([...fiveVoters, unstarted('n')], joining), 'ok', 'A join is in progress.'],
    'a stuck join': [
      view([...fiveVoters, unstarted('n', { unreachableForMs: 60_000 })], joining),
      'warning',
      'Admission is blocked: the join of n is stuck.'
    ],
    'paused': [view(fiveVoters, { pause }), 'warning', 'Admission is blocked.'],
    'paused during a join':
      [view([...fiveVoters, unstarted('n')], { ...joining, pause }), 'warning', 'Admission is blocked. An earlier'],
    'one of five is down': [view([dead(m1), ...fiveVoters.slice(1)]), 'warning', 'Admission is open.'],
    'one of five is down during a join':
      [view([dead(m1), ...fiveVoters.slice(1), unstarted('n')], joining), 'warning', 'A join is in progress.'],
    'one of three is down': [view([m1, m2, dead(m3)]), 'warning', 'Admission is blocked.'],
    'quorum is unknown': [view(threeVoters, { stale: true }), 'warning', 'Admission is blocked.'],
    'quorum is lost': [view([m1, dead(m2), dead(m3)], { stale: true }), 'critical', 'Admission is blocked.'],
    'an alarm': [view(threeVoters, { alarms: ['NOSPACE'] }), 'critical', 'Admission is blocked.']
  }
  for (const [name, [clusterView, level, subtitle]] of Object.entries(cases)) {
    const { summary } = renderSections(clusterView, policy)
    t.match(summary, `class="banner ${level}"`, name)
    t.match(summary, `class="subtitle">${subtitle}`, name)
  }
})

t.test('without quorum, only the members are rendered, and their advice is given once', async t => {
  for (const silence of [dead, unreachable]) {
    const sections = renderSections(view([m1, silence(m2), silence(m3)], { stale: true }), policy)
    t.same(Object.keys(sections), ['summary', 'members'])
    t.equal(sections.summary.match(/cannot be removed/g)?.length, 1)
  }
})

t.test('a queued joiner has an estimate only while something other than itself delays it', async t => {
  const queue = [{ node: 'q', peerAddress: '', replica: '', since: '', key: 'q', createRevision: 1n, leaseId: '1' }]
  const joining = { queue, lock: lockHeldFor('n'), records: records({ n: {} }) }
  const render = (clusterView: ClusterView): string | undefined => renderSections(clusterView, policy).admission
  t.match(render(view([...threeVoters, unstarted('n', { observedForMs: 0 })], joining)), /about \d+ s remaining/)
  t.match(render(view(threeVoters, { queue })), 'waiting for its next request')
  t.match(render(view(threeVoters, { queue, pause: { user: '', reason: '', since: '' } })), 'no estimate')
})

t.test('a joiner that has stopped asking gets no countdown, and delays no other', async t => {
  const entry = (node: string, position: bigint, isIdle = false) =>
    ({ node, peerAddress: '', replica: '', since: '', key: node, createRevision: position, leaseId: '1', isIdle })
  const joining = { lock: lockHeldFor('n'), records: records({ n: {} }) }
  const render = (...queue: ClusterView['queue']): unknown => {
    const { admission } = renderSections(view([m1, unstarted('n')], { ...joining, queue }), policy)
    return admission?.match(/no estimate|about \d+ s/g)
  }
  const [countdown] = render(entry('live', 3n)) as string[]
  t.match(countdown, /^about/)
  t.same(render(entry('gone', 1n, true), entry('live', 3n)), ['no estimate', countdown])
  t.same(render(entry('live', 3n), entry('gone', 4n, true)), [countdown, 'no estimate'], 'also if it is last')
})

t.test('a removal or a turn is not called a join', async t => {
  const { value } = lockHeldFor('m3')
  const cases = [
    [{ ...value, memberId: m3.id, isRemoval: true }, 'm3 is being removed.'],
    [{ ...value, operation: 'maintenance' }, 'm3 is taking its turn to go down.']
  ] as const
  for (const [held, sentence] of cases) {
    const lock = { value: held, createRevision: 5n }
    t.match(renderSections(view(threeVoters, { lock }), policy), { summary: sentence, admission: sentence })
    const pause = { user: 'me', reason: 'an upgrade', since: '' }
    t.notMatch(renderSections(view(threeVoters, { lock, pause }), policy).summary, 'join is in progress')
  }
})

t.test('a new learner has its name before its record is written', async t => {
  const lock = lockHeldFor('n')
  t.match(renderSections(view([m1, unstarted('n')], { lock, pendingOwner: lock.value }), policy),
    { members: '<h3>n</h3>', admission: '<h3>n</h3>' })
  const other = lockHeldFor('other').value
  t.notMatch(renderSections(view([m1, unstarted('n')], { pendingOwner: other }), policy).members, 'other')
})

t.test('a member that is down in its turn does not look crashed, and its time is an age', async t => {
  const since = new Date().toISOString()
  for (const absent of [dead(m3), unreachable(m3)]) {
    const { members } = renderSections(view([m1, m2, absent], inMaintenance(m3, since)), policy)
    t.match(members, /class="away voter".*down as planned.*in maintenance for <time datetime="[^"]+"><\/time>, by ops/s)
    t.notMatch(members, /class="(down|unreachable|not-ready)/)
  }
  const withCrash = view([m1, dead(m2), dead(m3)], inMaintenance(m3, since))
  t.match(renderSections(withCrash, policy).members, 'class="down voter"')
})

t.test('a join shows that its member is gone', async t => {
  const history = { records: records({ m3: { promotedAt: AT } }) }
  t.match(renderSections(view([m1, m2], history), policy).history, 'm3 joined: no longer a member')
  t.notMatch(renderSections(view(threeVoters, history), policy).history, 'no longer')
})

t.test('the history shows the newest events, and names the command for the rest', async t => {
  const render = (count: number): string | undefined => {
    const events = Array.from({ length: count }, (_, index) =>
      ({ at: new Date(index).toISOString(), actor: 'bob@m1', action: 'defrag', subject: `m${index}` }) as const)
    return renderSections(view(threeVoters), policy, undefined, false, [], events).history
  }
  t.match(render(0), 'No events yet')
  t.notMatch(render(20), 'lockkeeper history')
  t.match(render(21), /bob@m1.*defragmented m20<.*defragmented m1<.*lockkeeper history/s)
  t.notMatch(render(21), 'defragmented m0')
})

t.test('escapes untrusted strings in both text and attributes', async t => {
  const name = '"\' onload=alert(1) `><img src=x onerror=alert(1)>'
  const hostile = { node: name, peerAddress: name, replica: name, since: name }
  const clusterView = view([voter(name, { peerUrls: [name], version: name }), dead(voter(name)), unstarted('n')], {
    records: records({ [name]: { tokenId: name, addedAt: name, promotedAt: AT }, n: { node: name, addedAt: name } }),
    lock: { value: { ...hostile, memberId: fakeMemberId('n'), message: name }, createRevision: 5n },
    queue: [{ ...hostile, key: name, createRevision: 6n, leaseId: '1' }],
    replicas: [{ id: name, address: name, version: name, caFingerprint: name }],
    pause: { user: name, reason: name, since: name }
  })
  const outage = mustWait('NoQuorum', name)
  const sections = { ...renderSections(clusterView, policy), outage: renderOutage(outage) }
  for (const [id, fragment] of Object.entries(sections)) {
    t.match(fragment, /onload/, `${id} includes the escaped string`)
    t.notMatch(fragment, /<img|onload=/, id)
  }
})
