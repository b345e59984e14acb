import t from 'tap'
import fc from 'fast-check'
import { quorum, voters } from '../../../../src/admission/rules/quorum.ts'
import type {
  ClusterView, JoinRequest, ObservedMember, RefusalReason, WaitReason
} from '../../../../src/admission/rules/types.ts'
import { persistentBlocker, decideJoin } from '../../../../src/admission/rules/verdict.ts'
import type { Verdict, VerdictContext } from '../../../../src/admission/rules/verdict.ts'
import {
  dead, fakeMemberId, learner, fakePeerUrl, policy, records, request, lockHeldFor, unstarted, view, voter
} from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]
const seven = ['a', 'b', 'c', 'd', 'e', 'f', 'g'].map(name => voter(name))
/** n has been added, and has not started yet. */
const withN = [...three, unstarted('n')]
const paused = { user: 'ann', reason: 'upgrade', since: '' }
const evicting = { records: records({ n: { evictingAt: 'now' } }) }

const asked = request('n')
/** Another node sends n's peer URL. */
const askedByOther = request('other', { peerUrl: fakePeerUrl('n') })
/** A token that was made for this node. */
const tokenFor = (node: string, uses?: number): Partial<JoinRequest> => ({ token: { id: 'ours', node, uses } })
const lost = (node: string): JoinRequest => request(node, { dataLost: fakeMemberId(node), ...tokenFor(node) })
/** n was let in with the token `first`, and has kept a secret. */
const ofN = { records: records({ n: { tokenId: 'first', secretHash: 'n\'s' } }) }
/** As a k0s controller, which has no secret. */
const ofK0s = { records: records({ n: { tokenId: 'first' } }) }
const first = { token: { id: 'first', node: undefined, uses: undefined } }
const other = { token: { id: 'other', node: undefined, uses: undefined } }
const spent = { token: { id: 'spent', node: 'm3', uses: 1 } }
const gone = (member: ObservedMember): ObservedMember => dead(member, policy.replaceAfterMs)

const resumed: Partial<Verdict> = { kind: 'resume', member: fakeMemberId('n') }
const waits = (reason: WaitReason): Partial<Verdict> => ({ kind: 'wait', reason })
const refused = (reason: RefusalReason): Partial<Verdict> => ({ kind: 'refuse', reason })

/** The member runs an etcd that lets nobody in while any voter is down: up to 3.5.29. */
const old = (member: ObservedMember): ObservedMember => ({ ...member, version: '3.5.16', requiresAllVoters: true })

/** m3 has joined with the token `spent`, which was made for one use. */
function spentBy (joined: ObservedMember): ClusterView {
  const record = { tokenId: 'spent', secretHash: 'm3\'s', promotedAt: 'then' }
  return view([m1, m2, joined], { records: records({ m3: record }) })
}

type Case = readonly [
  view: ClusterView,
  request: JoinRequest,
  verdict: Partial<Verdict>,
  detail?: RegExp | undefined,
  context?: Partial<VerdictContext>
]

/** The table of docs/protocol.md. */
const rows: Record<string, Record<string, Case>> = {
  'row 0: a token that has been used up is good for nothing': {
    'it lets nobody else in': [spentBy(m3), request('n', spent), refused('TokenExhausted')],
    'nor says anything of another member': [spentBy(m3), request('m2', spent), refused('TokenExhausted')],
    'nor replaces its own voter': [spentBy(gone(m3)), request('m3', spent), refused('TokenExhausted')],
    'not even one whose server died before it recorded the promotion': [
      view([m1, m2, dead(m3, 10)], { records: records({ m3: { tokenId: 'spent' } }) }),
      request('m3', { ...spent, dataLost: fakeMemberId('m3') }),
      refused('TokenExhausted')
    ],
    'unless that has kept its secret': [
      spentBy(dead(m3, 10)),
      request('m3', { ...spent, secretHash: 'm3\'s', dataLost: fakeMemberId('m3') }),
      { kind: 'replace' }
    ],
    'and is good for its joiner until that is a voter': [
      view(withN, { records: records({ n: { tokenId: 'spent' } }) }),
      request('n', { token: { id: 'spent', node: undefined, uses: 1 } }),
      resumed
    ]
  },
  'row 1: an unstarted member with this peer URL is resumed': {
    'a learner': [view(withN), asked, resumed],
    'for whoever asks, where nobody knows whose it is': [view(withN), askedByOther, resumed],
    'not for another node than the one that was let in': [
      view(withN, { records: records({ n: {} }) }),
      askedByOther,
      waits('JoinInProgress'),
      /belongs to n,.*member remove/
    ],
    'nor while it is being let in, or when its server died in that moment':
      [view(withN, { pendingOwner: { node: 'n', peerAddress: fakePeerUrl('n') } }), askedByOther, waits('JoinInProgress')],
    'nor is it refused to another one once that is being removed':
      [view(withN, evicting), askedByOther, waits('JoinInProgress')],
    'however its URL is spelt':
      [view([...three, unstarted('n', { peerUrls: ['https://N.Example:2380'] })]), asked, resumed],
    'with the secret that it was let in with, whatever the token':
      [view(withN, ofN), request('n', { ...other, secretHash: 'n\'s' }), resumed],
    'with the same token, where it has no secret': [view(withN, ofK0s), request('n', first), resumed],
    'but not with a secret that it was not let in with':
      [view(withN, ofK0s), request('n', { ...first, secretHash: 'new' }), waits('JoinInProgress')],
    'not with another token: it may be anybody':
      [view(withN, ofK0s), request('n', { ...other, secretHash: 'new' }), waits('JoinInProgress'), /use the same token/],
    'nor with the same token and another secret: many may have that token':
      [view(withN, ofN), request('n', { ...first, secretHash: 'new' }), waits('JoinInProgress')],
    'nor one that was added by hand, once a joiner has taken it': [
      view(withN, { records: records({ n: { origin: 'adopted', secretHash: 'n\'s' } }) }),
      request('n', { ...other, secretHash: 'new' }),
      waits('JoinInProgress')
    ],
    'while paused': [view(withN, { pause: paused }), asked, { kind: 'resume' }],
    'with an alarm raised': [view(withN, { alarms: ['NOSPACE'] }), asked, { kind: 'resume' }],
    'a voter without a quorum: the deadlock of the first issue is healed':
      [view([m1, unstarted('n', { isLearner: false })], { stale: true }), asked, resumed],
    'not a learner without a quorum': [view([m1, unstarted('n')], { stale: true }), asked, waits('NoQuorum')],
    'not one that is being evicted': [view(withN, evicting), asked, waits('JoinInProgress')],
    'not one whose data is lost': [view(withN), lost('n'), { kind: 'wait', reason: 'JoinInProgress', evict: fakeMemberId('n') }],
    'one whose joiner speaks of a former member: the request is an old one':
      [view(withN), request('n', { dataLost: fakeMemberId('old') }), resumed]
  },
  'row 2: a started learner that lives is resumed': {
    'the same node and peer URL': [view([...three, learner('n')], ofK0s), request('n', first), resumed],
    'also while it loads the cluster\'s data':
      [view([...three, learner('n', { ready: false })], ofK0s), request('n', first), resumed],
    'not with another token': [view([...three, learner('n')], ofK0s), request('n', other), waits('JoinInProgress')],
    'not when its data is lost: it may be dying this second':
      [view([...three, learner('n')]), lost('n'), waits('JoinInProgress')],
    'not when it is being evicted': [view([...three, learner('n')], evicting), asked, waits('JoinInProgress')],
    'not when it died a moment ago': [view([...three, dead(learner('n'), 500)]), asked, waits('JoinInProgress')]
  },
  'row 3: a peer URL or a name that another started member holds is refused': {
    'the peer URL': [view(three), request('n', { peerUrl: fakePeerUrl('m2') }), refused('PeerURLInUse'), /m2 .*alive/],
    'that of a dead one: the way to free it is named': [
      view([m1, m2, dead(m3)]),
      request('n', { peerUrl: fakePeerUrl('m3') }),
      refused('PeerURLInUse'),
      /m3 .*member remove/
    ],
    'the name': [view(three), request('m2', { peerUrl: fakePeerUrl('n') }), refused('NameInUse'), /m2\.example.*alive/],
    'even without a quorum: waiting would not help':
      [view(three, { stale: true }), request('n', { peerUrl: fakePeerUrl('m2') }), refused('PeerURLInUse')]
  },
  'a peer URL that the cluster cannot use is refused': {
    'another scheme':
      [view(three), request('n', { peerUrl: 'http://n.example:2380' }), refused('BadPeerAddress'), /https/],
    'another host\'s, into a cluster on loopback': [
      view([voter('m1', { peerUrls: ['https://127.0.0.1:2380'] })]),
      asked,
      refused('BadPeerAddress'),
      /cannot reach them/
    ],
    'loopback, into a cluster that is elsewhere':
      [view(three), request('n', { peerUrl: 'https://127.0.0.1:2380' }), refused('BadPeerAddress'), /loopback/]
  },
  'row 4: a living voter needs no join': {
    'refused': [view(three), request('m2'), refused('AlreadyMember')],
    'not for good when it answers without the cluster\'s data: it is about to panic':
      [view([m1, voter('m2', { ready: false, readyForMs: 0 }), m3]), request('m2'), waits('MemberDown'), /still answers/],
    'not when its data is lost: its old process may be dying':
      [view(three), lost('m2'), waits('MemberDown'), /still answers/]
  },
  'rows 5 to 7: what keeps everybody out': {
    'no quorum, naming who is missing':
      [view([m1, dead(m2), dead(m3)], { stale: true }), asked, waits('NoQuorum'), /m2 .*m3 /],
    'a pause, naming who and why': [view(three, { pause: paused }), asked, waits('Paused'), /ann: upgrade/],
    'an alarm': [view(three, { alarms: ['NOSPACE'] }), asked, waits('Alarm'), /NOSPACE/],
    'a CORRUPT alarm, though it looks like a lost quorum':
      [view(three, { stale: true, alarms: ['CORRUPT'] }), asked, waits('Alarm')]
  },
  'row 8: a pending member whose data is lost is to be evicted': {
    'its joiner says so':
      [view([...three, dead(learner('n'), 500)]), lost('n'), { kind: 'wait', reason: 'JoinInProgress', evict: fakeMemberId('n') }],
    'nobody else can say so': [
      view([...three, dead(learner('n'), 500)], ofK0s),
      request('n', { ...other, dataLost: fakeMemberId('n') }),
      waits('JoinInProgress'),
      /is joining/
    ],
    'it started, and is gone':
      [view([...three, dead(learner('n'), 10_000)], ofK0s), request('n', first), { kind: 'wait', evict: fakeMemberId('n') }],
    'for another token only after --replace-after':
      [view([...three, dead(learner('n'), 10_000)], ofK0s), request('n', other), waits('JoinInProgress'), /is joining/],
    'not when its joiner speaks of a former member': [
      view([...three, dead(learner('n'), 500)]),
      request('n', { dataLost: fakeMemberId('old') }),
      waits('JoinInProgress'),
      /is joining/
    ]
  },
  'row 9: one at a time': {
    'another learner is pending': [view([...three, learner('x')]), asked, waits('JoinInProgress'), /x is joining/],
    'and what keeps that is told': [
      view([...three, learner('x', { tlsError: 'has expired' })]),
      asked,
      waits('JoinInProgress'),
      /x is joining.*its certificate has expired/
    ],
    'a voter that never started: the way out is named': [
      view([...three, unstarted('x', { isLearner: false })]),
      asked,
      waits('JoinInProgress'),
      /start it, or run `lockkeeper member remove/
    ],
    'the slot is held': [view(three, { lock: lockHeldFor('x') }), asked, waits('JoinInProgress'), /x is joining/],
    'the slot is the asker\'s own':
      [view(three, { lock: lockHeldFor('n', 7n) }), asked, { kind: 'admit' }, undefined, { heldLockRevision: 7n }]
  },
  'row 10: a dead voter that asks to join again is replaced': {
    'after --replace-after': [view([m1, m2, gone(m3)]), request('m3'), { kind: 'replace', remove: fakeMemberId('m3') }],
    'not before, for it may be restarting':
      [view([m1, m2, dead(m3, policy.replaceAfterMs - 1)]), request('m3'), waits('MemberDown'), /silent for 5m/],
    'nor when somebody else says that its data is lost':
      [view([m1, m2, dead(m3, 60_000)]), request('m3', { ...other, dataLost: fakeMemberId('m3') }), waits('MemberDown')],
    'sooner with a token that was made for it':
      [view([m1, m2, dead(m3, 10_000)]), request('m3', tokenFor('m3')), { kind: 'replace' }],
    'at once when its data is lost': [view([m1, m2, dead(m3, 10)]), lost('m3'), { kind: 'replace' }],
    'never the last one': [view([gone(m1)]), request('m1'), waits('MemberDown'), /too few/],
    'not when the others alive are no quorum of what remains':
      [view([m1, dead(m2), gone(m3)]), request('m3'), waits('MemberDown'), /too few/],
    'not while another one is pending': [view([m1, m2, gone(m3), learner('x')]), request('m3'), waits('JoinInProgress')],
    'also where etcd lets nobody in while another is down: two that lost their data would wait for each other':
      [view([...three.map(old), dead(voter('m4')), gone(voter('m5'))]), request('m5'), { kind: 'replace' }],
    'even in a full cluster': [view([...seven.slice(0, 6), gone(voter('g'))]), request('g'), { kind: 'replace' }]
  },
  'rows 11 to 14: a newcomer': {
    'the cluster is full': [view(seven), asked, refused('ClusterFull')],
    'a voter too many is down, and is named': [view([m1, m2, dead(m3)]), asked, waits('MemberDown'), /m3/],
    'four voters of which one is down can take a fifth':
      [view([...three, dead(voter('m4'))]), asked, { kind: 'admit' }],
    'but not where etcd lets nobody in while any is down':
      [view([...three.map(old), dead(voter('m4'))]), asked, waits('MemberDown'), /this version of etcd.*m4/],
    'and one that only we do not reach at its peer URL is left to etcd':
      [view([...three.map(old), voter('m4', { ready: false, peerUnreachableForMs: 60_000 })]), asked, { kind: 'admit' }],
    'an older joiner is present': [view(three), asked, waits('Queued'), undefined, { mustYield: true }],
    'admitted': [view(three), asked, { kind: 'admit' }],
    'admitted by a single voter': [view([m1]), asked, { kind: 'admit' }],
    'one of two voters down is no cluster to grow': [view([m1, dead(m2)]), asked, waits('MemberDown')]
  }
}

for (const [title, cases] of Object.entries(rows)) {
  t.test(title, async t => {
    for (const [name, [seen, request, verdict, detail, context]] of Object.entries(cases)) {
      const given = decideJoin(seen, request, { policy, mustYield: false, ...context })
      t.match(given, verdict, name)
      if (detail !== undefined) t.match('detail' in given ? given.detail : '', detail, name)
    }
  })
}

t.test('a joiner does not learn whether anything answers at the address that it has named', async t => {
  const answers: ReadonlyArray<Partial<ObservedMember>> = [
    { unreachableForMs: 60_000 },
    { alive: true, unreachableForMs: 0, peer: 'unidentified', tlsError: 'has expired' },
    { alive: true, unreachableForMs: 0, peer: 'uninitialized' },
    { unreachableForMs: 60_000, peer: 'foreign' }
  ]
  const told = answers.map(answer => {
    const seen = view([...three, unstarted('n', { observedForMs: 60_000, ...answer })], { records: records({ n: {} }) })
    const verdicts = [asked, askedByOther, request('other'), lost('n')].map(request => {
      return { ...decideJoin(seen, request, { policy, mustYield: false }), evict: undefined }
    })
    return [...verdicts, persistentBlocker(seen, policy)]
  })
  for (const each of told) t.same(each, told[0])
})

const anyMember = fc.record({
  name: fc.constantFrom('a', 'b', 'c', 'd', 'e', 'n'),
  kind: fc.constantFrom('voter', 'dead', 'learner', 'deadLearner', 'unstarted', 'unstartedVoter'),
  silent: fc.nat(30_000)
}).map(({ name, kind, silent }) => {
  switch (kind) {
    case 'dead': return dead(voter(name), silent)
    case 'learner': return learner(name)
    case 'deadLearner': return dead(learner(name), silent)
    case 'unstarted': return unstarted(name)
    case 'unstartedVoter': return unstarted(name, { isLearner: false })
    default: return voter(name)
  }
})
const anyView = fc.record({
  members: fc.uniqueArray(anyMember, { minLength: 1, maxLength: 6, selector: member => member.id }),
  stale: fc.boolean(),
  pause: fc.boolean(),
  alarm: fc.boolean(),
  slot: fc.boolean()
}).map(({ members, stale, pause, alarm, slot }) => view(members, {
  stale,
  pause: pause ? paused : undefined,
  alarms: alarm ? ['NOSPACE'] : [],
  lock: slot ? lockHeldFor('x') : undefined
}))
const anyRequest = fc.constantFrom(asked, lost('n'))

t.test('whatever the view: nobody is let in while one is pending, the slot is held, or the quorum is lost', async t => {
  fc.assert(fc.property(anyView, anyRequest, (seen, request) => {
    const verdict = decideJoin(seen, request, { policy, mustYield: false })
    if (verdict.kind !== 'admit' && verdict.kind !== 'replace') return true
    const remaining = voters(seen).filter(member => verdict.kind === 'admit' || member.id !== verdict.remove)
    const fit = remaining.filter(member => member.ready)
    return !seen.stale && seen.pause === undefined && seen.alarms.length === 0 && seen.lock === undefined &&
      seen.members.every(member => !member.isLearner && member.name !== '') &&
      remaining.length > 0 && (remaining.length === 1 || fit.length >= quorum(remaining.length))
  }), { numRuns: 3_000 })
  t.pass('3,000 views')
})

t.test('whatever the view: a joiner is only ever given a membership that has its own peer URL', async t => {
  fc.assert(fc.property(anyView, anyRequest, (seen, request) => {
    const verdict = decideJoin(seen, request, { policy, mustYield: false })
    return verdict.kind !== 'resume' || verdict.member === fakeMemberId('n')
  }), { numRuns: 3_000 })
  t.pass('3,000 views')
})
