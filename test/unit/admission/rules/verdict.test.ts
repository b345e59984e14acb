import fc from 'fast-check'
import t from 'tap'
import {
  clusterRequiresAllVoters, deadVoters, displayName, explainPending, findMembershipLock, formatMember, missingVoters,
  pendingMembers, quorum, readyVoters, voters
} from '../../../../src/admission/rules/quorum.ts'
import type { ClusterView, JoinRequest, ObservedMember, RefusalReason } from '../../../../src/admission/rules/types.ts'
import {
  admissionBlocker, decideJoin, isPersistentBlocker, persistentBlocker
} from '../../../../src/admission/rules/verdict.ts'
import type { Verdict, VerdictContext } from '../../../../src/admission/rules/verdict.ts'
import { hexId, isStarted, memberId, memberIdFromHex } from '../../../../src/lib/etcd.ts'
import type { RetryableReason } from '../../../../src/lib/reasons.ts'
import {
  dead, fakeMemberId, fakePeerUrl, learner, lockHeldFor, policy, records, request, unstarted, view, voter
} from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const threeVoters = [m1, m2, m3]
const sevenVoters = ['a', 'b', 'c', 'd', 'e', 'f', 'g'].map(name => voter(name))
const withUnstarted = [...threeVoters, unstarted('n')]
const paused = { user: 'ann', reason: 'upgrade', since: '' }

// Join records for n, the joining node in most cases.
const evicting = { records: records({ n: { evictingAt: 'now' } }) }
const ownedWithSecret = { records: records({ n: { tokenId: 'original', secretHash: 'n-secret' } }) }
const ownedByK0s = { records: records({ n: { tokenId: 'original' } }) }

const sameToken = { token: { id: 'original', node: undefined, uses: undefined } }
const otherToken = { token: { id: 'other', node: undefined, uses: undefined } }
const singleUseToken = { token: { id: 'single-use', node: 'm3', uses: 1 } }
const boundToken = (node: string): Partial<JoinRequest> => ({ token: { id: 'bound', node, uses: undefined } })

const joinRequest = request('n')
const conflictingRequest = request('other', { peerUrl: fakePeerUrl('n') })
const dataLossRequest = (node: string) => request(node, { dataLost: fakeMemberId(node), ...boundToken(node) })

const resumed: Partial<Verdict> = { kind: 'resume', member: fakeMemberId('n') }
const waits = (reason: RetryableReason): Partial<Verdict> => ({ kind: 'wait', reason })
const refused = (reason: RefusalReason): Partial<Verdict> => ({ kind: 'refuse', reason })

const withPeerCidr = { policy: { ...policy, peerCidr: ['10.0.0.0/8'] } }
const withCleanup = { policy: { ...policy, deadMemberTimeoutMs: 60_000 } }
const sameName = request('m3', { peerUrl: fakePeerUrl('n') })
const sameAddress = request('n', { peerUrl: fakePeerUrl('m3') })
const countingDown = { cleanups: [{ memberId: m3.id, remainingMs: 45_000, recordedAt: '', needsSuccessor: true }] }
const m3IsDead = view([m1, m2, dead(m3, 15_000)], countingDown)
const succeedsM3: Partial<Verdict> = {
  kind: 'wait',
  reason: 'ReplacementDelayed',
  isJoinerSpecific: true,
  replacement: { memberId: m3.id, remainingMs: 45_000, isVerified: false }
}
const hostProof = (kind: 'challenge' | 'source-address') => request('m3', { hostProof: { kind, member: m3.id } })

const longDead = (member: ObservedMember): ObservedMember => dead(member, policy.replaceAfterMs)

/** Gives a member an etcd version that rejects new members while any voter is down (up to 3.5.29). */
function onOldEtcd (member: ObservedMember): ObservedMember {
  return { ...member, version: '3.5.16', requiresAllVoters: true }
}

function withoutLearners (member: ObservedMember): ObservedMember {
  return { ...member, version: '3.3.15', supportsLearners: false }
}

function withUnknownVersion (member: ObservedMember): ObservedMember {
  return { ...member, supportsLearners: undefined }
}

function withUnsafeUrl (member: ObservedMember): ObservedMember {
  return { ...member, peerUrls: [...member.peerUrls, 'https://other.example:2380?$(reboot)'] }
}

/** Builds a view in which `member`, a variant of m3, has joined with the single-use token. */
function exhaustedBy (member: ObservedMember): ClusterView {
  const record = { tokenId: 'single-use', secretHash: 'm3-secret', promotedAt: 'then' }
  return view([m1, m2, member], { records: records({ m3: record }) })
}

type Case = readonly [
  view: ClusterView,
  request: JoinRequest,
  verdict: Partial<Verdict>,
  detail?: RegExp | undefined,
  context?: Partial<VerdictContext>
]

/** Test cases, grouped by row of the decision table in docs/protocol.md. */
const rows: Record<string, Record<string, Case>> = {
  'exhausted token': {
    'refuses a new joiner': [exhaustedBy(m3), request('n', singleUseToken), refused('TokenExhausted')],
    'reveals nothing about other members': [exhaustedBy(m3), request('m2', singleUseToken), refused('TokenExhausted')],
    'refuses to replace the voter that used the token':
      [exhaustedBy(longDead(m3)), request('m3', singleUseToken), refused('TokenExhausted')],
    'counts a voter whose promotion was never recorded': [
      view([m1, m2, dead(m3, 10)], { records: records({ m3: { tokenId: 'single-use' } }) }),
      request('m3', { ...singleUseToken, dataLost: fakeMemberId('m3') }),
      refused('TokenExhausted')
    ],
    'replaces the voter that used the token if the joiner has its secret': [
      exhaustedBy(dead(m3, 10)),
      request('m3', { ...singleUseToken, secretHash: 'm3-secret', dataLost: fakeMemberId('m3') }),
      { kind: 'replace' }
    ],
    'refuses the secret of a member that another token admitted': [
      view([m1, m2, dead(m3)], {
        records: records({ m2: { tokenId: 'single-use' }, m3: { tokenId: 'other', secretHash: 'm3-secret' } })
      }),
      request('m3', { ...singleUseToken, secretHash: 'm3-secret' }),
      refused('TokenExhausted')
    ],
    'does not refuse without quorum':
      [{ ...exhaustedBy(m3), stale: true }, request('n', singleUseToken), waits('QuorumUnknown')],
    'allows retries until the member is a voter': [
      view(withUnstarted, { records: records({ n: { tokenId: 'single-use' } }) }),
      request('n', { token: { id: 'single-use', node: undefined, uses: 1 } }),
      resumed
    ]
  },
  'unsafe peer URL': {
    'waits, and names the member and the remedy': [
      view([m1, m2, withUnsafeUrl(m3)]),
      joinRequest,
      waits('UnsafePeerURL'),
      new RegExp(`of m3 .*\`etcdctl member update ${hexId(m3.id)} --peer-urls=URL\``)
    ],
    'removes no voter that it could not replace':
      [view([m1, withUnsafeUrl(m2), dead(m3)]), dataLossRequest('m3'), waits('UnsafePeerURL')],
    'advises removing a learner, whose role an update can corrupt':
      [view([m1, withUnsafeUrl(learner('x'))]), joinRequest, waits('UnsafePeerURL'), /lockkeeper member remove/],
    'does not resume an unstarted member':
      [view([withUnsafeUrl(m1), unstarted('n')]), joinRequest, waits('UnsafePeerURL')],
    'does not resume a running learner':
      [view([withUnsafeUrl(m1), learner('n')], ownedByK0s), request('n', sameToken), waits('UnsafePeerURL')],
    'does not resume a voter without quorum': [
      view([withUnsafeUrl(m1), unstarted('n', { isLearner: false })], { stale: true }),
      joinRequest,
      waits('UnsafePeerURL')
    ]
  },
  'expired peer certificate': {
    'waits if it is the leader\'s':
      [view([{ ...m1, hasExpiredCertificate: true }, m2, m3]), joinRequest, waits('LeaderCertificateExpired'), /m1/],
    'removes no voter that it could not replace': [
      view([{ ...m1, hasExpiredCertificate: true }, m2, dead(m3)]),
      dataLossRequest('m3'),
      waits('LeaderCertificateExpired')
    ],
    'leaves a follower\'s to the checks of the quorum':
      [view([m1, m2, { ...m3, hasExpiredCertificate: true }]), joinRequest, { kind: 'admit' }]
  },
  'etcd version': {
    'waits beside etcd 3.3, and names it':
      [view([withoutLearners(m1)]), joinRequest, waits('EtcdVersionUnsupported'), /m1 .* runs etcd 3\.3\.15/],
    'waits until the last voter is upgraded':
      [view([m1, m2, withoutLearners(m3)]), joinRequest, waits('EtcdVersionUnsupported')],
    'removes no voter that it could not replace':
      [view([m1, withoutLearners(m2), dead(m3)]), dataLossRequest('m3'), waits('EtcdVersionUnsupported')],
    'waits if no voter reveals its version':
      [view([withUnknownVersion(m1)]), joinRequest, waits('EtcdVersionUnsupported'), /cannot tell/],
    'waits if one voter hides it, because etcd 3.3 would crash':
      [view([m1, m2, withUnknownVersion(m3)]), joinRequest, waits('EtcdVersionUnsupported'), /whether m3/],
    'needs no version of the voter that it replaces':
      [view([m1, m2, withUnknownVersion(dead(m3))]), dataLossRequest('m3'), { kind: 'replace' }],
    'ignores what responds at the peer URL of an unstarted member':
      [view([m1, withoutLearners(unstarted('x', { isLearner: false }))]), joinRequest, waits('JoinInProgress')]
  },
  'voter at whose peer URL something else responds': {
    'does not replace it while it returns its Status': [
      view([m1, m2, { ...m3, ready: false, readyForMs: 0, peer: 'other-service' }]), request('m3'), waits('MemberDown')
    ],
    'does not replace it if its client port is closed to the server': [
      view([m1, m2, { ...longDead(m3), peer: 'other-service' }]),
      request('m3'),
      waits('MemberDown'),
      /may be running.*member remove/
    ]
  },
  'the only voter': {
    'waits if it does not respond, and so shows no version':
      [view([dead(withUnknownVersion(m1))]), joinRequest, waits('MemberDown')],
    'waits if something else responds at its peer URL':
      [view([{ ...m1, ready: false, peer: 'other-service' }]), joinRequest, waits('MemberDown'), /something else/],
    'admits if its own host cannot reach its peer URL, because the joiner may be on another network':
      [view([{ ...m1, peer: 'unreachable', isUnreachableLocally: true }]), joinRequest, { kind: 'admit' }],
    'admits if a firewall may hide its peer port':
      [view([{ ...m1, peer: 'unreachable' }]), joinRequest, { kind: 'admit' }]
  },
  'unstarted member with the same peer URL': {
    'resumes a learner': [view(withUnstarted), joinRequest, resumed],
    'resumes an unowned member for any node': [view(withUnstarted), conflictingRequest, resumed],
    'waits if the member belongs to another node': [
      view(withUnstarted, { records: records({ n: {} }) }),
      conflictingRequest,
      waits('JoinInProgress'),
      /belongs to n,.*member remove/
    ],
    'waits if the pending owner is another node': [
      view(withUnstarted, { pendingOwner: { node: 'n', peerAddress: fakePeerUrl('n') } }),
      conflictingRequest,
      waits('JoinInProgress')
    ],
    'waits if another node\'s member is being evicted':
      [view(withUnstarted, evicting), conflictingRequest, waits('JoinInProgress')],
    'compares normalized peer URLs':
      [view([...threeVoters, unstarted('n', { peerUrls: ['https://N.Example:2380'] })]), joinRequest, resumed],
    'resumes with the member secret, regardless of the token':
      [view(withUnstarted, ownedWithSecret), request('n', { ...otherToken, secretHash: 'n-secret' }), resumed],
    'resumes with the same token if the member has no secret':
      [view(withUnstarted, ownedByK0s), request('n', sameToken), resumed],
    'waits if the joiner sends a secret but the member has none':
      [view(withUnstarted, ownedByK0s), request('n', { ...sameToken, secretHash: 'new' }), waits('JoinInProgress')],
    'waits if the token differs': [
      view(withUnstarted, ownedByK0s),
      request('n', { ...otherToken, secretHash: 'new' }),
      waits('JoinInProgress'),
      /use the same token/
    ],
    'waits if the token matches but the secret differs': [
      view(withUnstarted, ownedWithSecret),
      request('n', { ...sameToken, secretHash: 'new' }),
      waits('JoinInProgress')
    ],
    'waits if another joiner has claimed a manually added member': [
      view(withUnstarted, { records: records({ n: { origin: 'adopted', secretHash: 'n-secret' } }) }),
      request('n', { ...otherToken, secretHash: 'new' }),
      waits('JoinInProgress')
    ],
    'resumes while admission is paused': [view(withUnstarted, { pause: paused }), joinRequest, { kind: 'resume' }],
    'resumes during an alarm': [view(withUnstarted, { alarms: ['NOSPACE'] }), joinRequest, { kind: 'resume' }],
    'resumes a voter without quorum, because starting it may restore quorum':
      [view([m1, unstarted('n', { isLearner: false })], { stale: true }), joinRequest, resumed],
    'does not resume a learner without quorum':
      [view([m1, unstarted('n')], { stale: true }), joinRequest, waits('QuorumUnknown')],
    'does not resume a member that is marked as having lost its data':
      [
        view(withUnstarted, { records: records({ n: { dataLossReported: true } }) }),
        joinRequest,
        waits('JoinInProgress')
      ],
    'does not resume a member that is being evicted':
      [view(withUnstarted, evicting), joinRequest, waits('JoinInProgress')],
    'evicts a member whose data is lost':
      [view(withUnstarted), dataLossRequest('n'), { kind: 'wait', reason: 'JoinInProgress', evict: fakeMemberId('n') }],
    'ignores a data loss report for a previous member ID':
      [view(withUnstarted), request('n', { dataLost: fakeMemberId('previous') }), resumed]
  },
  'running learner with the same name and peer URL': {
    'resumes with the same token': [view([...threeVoters, learner('n')], ownedByK0s), request('n', sameToken), resumed],
    'resumes while the learner is loading data':
      [view([...threeVoters, learner('n', { ready: false })], ownedByK0s), request('n', sameToken), resumed],
    'waits if the token differs':
      [view([...threeVoters, learner('n')], ownedByK0s), request('n', otherToken), waits('JoinInProgress')],
    'waits if the learner lost its data':
      [view([...threeVoters, learner('n')]), dataLossRequest('n'), waits('JoinInProgress')],
    'waits if the learner is being evicted':
      [view([...threeVoters, learner('n')], evicting), joinRequest, waits('JoinInProgress')],
    'does not resume a dead learner':
      [view([...threeVoters, dead(learner('n'), 500)], ownedByK0s), request('n', sameToken), waits('JoinInProgress')],
    'does not resume without quorum':
      [view([m1, learner('n')], { ...ownedByK0s, stale: true }), request('n', sameToken), waits('QuorumUnknown')],
    'does not resume under another name, even with the secret': [
      view([m1, learner('n')], ownedWithSecret),
      { ...conflictingRequest, secretHash: 'n-secret' },
      refused('PeerURLInUse'),
      /same address as https:\/\/n\..*different peer URL/
    ],
    'does not resume a voter': [view([m1, voter('n')], ownedByK0s), request('n', sameToken), refused('AlreadyMember')],
    'waits if the learner just died':
      [view([...threeVoters, dead(learner('n'), 500)]), joinRequest, waits('JoinInProgress')]
  },
  'peer URL or name in use': {
    'refuses the peer URL of a live member':
      [view(threeVoters), request('n', { peerUrl: fakePeerUrl('m2') }), refused('PeerURLInUse'), /m2 .*alive/],
    'suggests removing a dead member that has the peer URL': [
      view([m1, m2, dead(m3)]),
      request('n', { peerUrl: fakePeerUrl('m3') }),
      refused('PeerURLInUse'),
      /m3 .*member remove/
    ],
    'shows the requested peer URL once if it is not an alias':
      [view(threeVoters), { ...request('m2'), node: 'n' }, refused('PeerURLInUse'), /^https:\S+ belongs/],
    'refuses the name of a live member':
      [view(threeVoters), request('m2', { peerUrl: fakePeerUrl('n') }), refused('NameInUse'), /m2\.example.*alive/],
    'refuses a name that another member has, even at the peer URL of a member that is being evicted':
      [view(withUnstarted, evicting), { ...joinRequest, node: 'm2' }, refused('NameInUse'), /different name/],
    'names the option that resolves a conflict of names':
      [view(threeVoters), { ...joinRequest, node: 'm2' }, refused('NameInUse'), /from --name/],
    'names the host name instead on k0s':
      [view(threeVoters, { isK0s: true }), { ...joinRequest, node: 'm2' }, refused('NameInUse'), /k0s takes/],
    'refuses even without quorum':
      [view(threeVoters, { stale: true }), request('n', { peerUrl: fakePeerUrl('m2') }), refused('PeerURLInUse')]
  },
  'a dead member has only the name, or only the peer URL': {
    'waits for cleanup with its name': [m3IsDead, sameName, succeedsM3, /m3 .*name.*after 1m.*remove/, withCleanup],
    'waits for cleanup with its peer URL': [m3IsDead, sameAddress, succeedsM3, /m3 .*peer URL/, withCleanup],
    'refuses without cleanup': [m3IsDead, sameName, refused('NameInUse')],
    'refuses once the member is back': [view(threeVoters), sameName, refused('NameInUse'), /alive/, withCleanup],
    'promises no time without a countdown':
      [view([m1, m2, dead(m3)]), sameName, { ...waits('MemberDown'), isJoinerSpecific: true }, /name/, withCleanup],
    'names a pause, outside the queue':
      [{ ...m3IsDead, pause: paused }, sameName, { ...waits('Paused'), isJoinerSpecific: true }, /ann/, withCleanup],
    'refuses if a live member has the peer URL':
      [m3IsDead, request('m3', { peerUrl: fakePeerUrl('m2') }), refused('PeerURLInUse'), /m2/, withCleanup],
    'refuses if a live member has the name':
      [m3IsDead, { ...sameAddress, node: 'm2' }, refused('PeerURLInUse'), /m3/, withCleanup],
    'refuses a peer URL that the cluster could not use':
      [m3IsDead, request('m3', { peerUrl: 'http://n.example:2380' }), refused('BadPeerAddress'), /https/, withCleanup],
    'refuses its peer URL with another scheme': [
      m3IsDead, { ...sameAddress, peerAddress: 'http://m3.example:2380' }, refused('BadPeerAddress'), /scheme/,
      withCleanup
    ],
    'refuses an exhausted token': [
      exhaustedBy(dead(m3)), { ...sameName, ...singleUseToken }, refused('TokenExhausted'), /limit/, withCleanup
    ],
    'refuses if the cluster would still be full':
      [m3IsDead, sameName, refused('ClusterFull'), /is 2/, { policy: { ...withCleanup.policy, maxMembers: 2 } }],
    'waits if the removal makes room':
      [m3IsDead, sameName, succeedsM3, /name/, { policy: { ...withCleanup.policy, maxMembers: 3 } }],
    'waits for the eviction of a learner, even without cleanup':
      [view([m1, m2, dead(learner('n'))], ownedWithSecret), conflictingRequest, waits('JoinInProgress')],
    'refuses for a learner that no server will evict':
      [view([m1, m2, dead(learner('n'))], { records: new Map() }), conflictingRequest, refused('PeerURLInUse')]
  },
  'unusable peer URL': {
    'refuses a different scheme':
      [view(threeVoters), request('n', { peerUrl: 'http://n.example:2380' }), refused('BadPeerAddress'), /https/],
    'refuses an alias with a different scheme':
      [view(withUnstarted), request('n', { peerAddress: 'http://n.example:2380' }), refused('BadPeerAddress')],
    'does not advise removing a running member that has another scheme':
      [view(threeVoters), request('m2', { peerAddress: 'http://m2.example:2380' }), refused('BadPeerAddress'), /alive/],
    'waits if --peer-cidr is set and the name does not resolve':
      [view(threeVoters), joinRequest, waits('JoinerUnreachable'), undefined, withPeerCidr],
    'refuses an address outside --peer-cidr':
      [view(threeVoters), request('n', { addresses: ['11.0.0.1'] }), refused('BadPeerAddress'), /cidr/, withPeerCidr],
    'admits an address inside --peer-cidr':
      [view(threeVoters), request('n', { addresses: ['10.0.0.1'] }), { kind: 'admit' }, undefined, withPeerCidr],
    'refuses a remote joiner if the cluster is on loopback': [
      view([voter('m1', { peerUrls: ['https://127.0.0.1:2380'] })]),
      joinRequest,
      refused('BadPeerAddress'),
      /the members use loopback addresses/
    ],
    'refuses a loopback joiner if the cluster is remote':
      [view(threeVoters), request('n', { peerUrl: 'https://127.0.0.1:2380' }), refused('BadPeerAddress'), /loopback/]
  },
  'running voter with the same name and peer URL': {
    'does not mistake an unstarted voter for a running one': [
      view([...threeVoters, voter('n', { name: '', clientUrls: [] })], evicting), joinRequest, waits('JoinInProgress')
    ],
    'refuses the joiner': [view(threeVoters), request('m2'), refused('AlreadyMember')],
    'waits if the voter responds but has no data': [
      view([m1, voter('m2', { ready: false, readyForMs: 0 }), m3]),
      request('m2'),
      waits('MemberDown'),
      /still responding/
    ],
    'waits for the old process to exit after a data loss report':
      [view(threeVoters), dataLossRequest('m2'), waits('MemberDown'), /still responding/]
  },
  'cluster-wide blockers': {
    'lists the missing voters during quorum loss':
      [view([m1, dead(m2), dead(m3)], { stale: true }), joinRequest, waits('NoQuorum'), /m2 .*m3 /],
    'lists no voters if all of them respond':
      [view(threeVoters, { stale: true }), joinRequest, waits('QuorumUnknown'), /in time$/],
    'reports who paused admission and why':
      [view(threeVoters, { pause: paused }), joinRequest, waits('Paused'), /ann: upgrade/],
    'reports an alarm': [view(threeVoters, { alarms: ['NOSPACE'] }), joinRequest, waits('Alarm'), /NOSPACE/],
    'names the command that clears NOSPACE':
      [view(threeVoters, { alarms: ['NOSPACE'] }), joinRequest, waits('Alarm'), /lockkeeper defrag/],
    'reports a CORRUPT alarm rather than quorum loss':
      [view(threeVoters, { stale: true, alarms: ['CORRUPT'] }), joinRequest, waits('Alarm')]
  },
  'pending member with lost data': {
    'evicts if the owner reports data loss': [
      view([...threeVoters, dead(learner('n'), 500)]),
      dataLossRequest('n'),
      { kind: 'wait', reason: 'JoinInProgress', evict: fakeMemberId('n') }
    ],
    'ignores a data loss report without proof of ownership': [
      view([...threeVoters, dead(learner('n'), 500)], ownedByK0s),
      request('n', { ...otherToken, dataLost: fakeMemberId('n') }),
      waits('JoinInProgress'),
      /is joining/
    ],
    'evicts a started learner that has been down for 10 s': [
      view([...threeVoters, dead(learner('n'), 10_000)], ownedByK0s),
      request('n', sameToken),
      { kind: 'wait', evict: fakeMemberId('n') }
    ],
    'waits for --replace-after if the token differs': [
      view([...threeVoters, dead(learner('n'), 10_000)], ownedByK0s),
      request('n', otherToken),
      waits('JoinInProgress'),
      /is joining/
    ],
    'ignores a data loss report for a previous member ID': [
      view([...threeVoters, dead(learner('n'), 500)]),
      request('n', { dataLost: fakeMemberId('previous') }),
      waits('JoinInProgress'),
      /is joining/
    ]
  },
  'membership change in progress': {
    'waits while another learner is pending':
      [view([...threeVoters, learner('x')]), joinRequest, waits('JoinInProgress'), /x is joining$/],
    'reports what blocks the pending learner': [
      view([...threeVoters, learner('x', { tlsError: 'has expired' })]),
      joinRequest,
      waits('JoinInProgress'),
      /x is joining.*its certificate has expired/
    ],
    'suggests starting or removing an unstarted voter': [
      view([...threeVoters, unstarted('x', { isLearner: false })]),
      joinRequest,
      waits('JoinInProgress'),
      /Start it.*`lockkeeper member remove/
    ],
    'waits while another request holds the join lock':
      [view(threeVoters, { lock: lockHeldFor('x') }), joinRequest, waits('JoinInProgress'), /x is joining/],
    'admits if this request holds the join lock': [
      view(threeVoters, { lock: lockHeldFor('n', 7n) }),
      joinRequest,
      { kind: 'admit' },
      undefined,
      { ownLockRevision: 7n }
    ]
  },
  'dead voter with the same name and peer URL': {
    'replaces the voter after --replace-after':
      [view([m1, m2, longDead(m3)]), request('m3'), { kind: 'replace', remove: fakeMemberId('m3') }],
    'waits until --replace-after has elapsed': [
      view([m1, m2, dead(m3, policy.replaceAfterMs - 1)]), request('m3'), waits('ReplacementDelayed'), /in 1s,.*for 5m/
    ],
    'replaces 10 s after a challenge': [view([m1, m2, dead(m3, 10_000)]), hostProof('challenge'), { kind: 'replace' }],
    'delays a replacement for 20 s after a source address proof': [
      view([m1, m2, dead(m3, 10_000)]),
      hostProof('source-address'),
      { isJoinerSpecific: true, replacement: { memberId: m3.id, remainingMs: 10_000, isVerified: true } },
      /has verified/
    ],
    'does not accept a shared token as proof for a voter': [
      view([m1, m2, dead(voter('n'), 60_000)], ownedByK0s),
      request('n', sameToken),
      { replacement: { memberId: fakeMemberId('n'), remainingMs: 240_000, isVerified: false } },
      /cannot verify/
    ],
    'does not queue the joiner while the voter responds':
      [view(threeVoters), dataLossRequest('m2'), { isJoinerSpecific: true }],
    'does not queue the joiner before the delay ends':
      [view([m1, dead(m2), dead(m3)]), request('m3'), { reason: 'MemberDown', isJoinerSpecific: true }],
    'ignores a host proof for a previous member ID': [
      view([m1, m2, dead(m3, 60_000)]),
      request('m3', { hostProof: { kind: 'challenge', member: fakeMemberId('previous') } }),
      waits('ReplacementDelayed'),
      /in 4m,/
    ],
    'reports no time estimate if the remaining voters would not have quorum':
      [view([m1, dead(m2), dead(m3)]), request('m3'), waits('MemberDown'), /not have quorum/],
    'ignores a data loss report without proof of ownership': [
      view([m1, m2, dead(m3, 60_000)]),
      request('m3', { ...otherToken, dataLost: fakeMemberId('m3') }),
      waits('ReplacementDelayed')
    ],
    'replaces after 10 s if the token is bound to the node':
      [view([m1, m2, dead(m3, 10_000)]), request('m3', boundToken('m3')), { kind: 'replace' }],
    'replaces immediately if the owner reports data loss':
      [view([m1, m2, dead(m3, 10)]), dataLossRequest('m3'), { kind: 'replace' }],
    'never replaces the last voter': [view([longDead(m1)]), request('m1'), waits('MemberDown'), /not have quorum/],
    'waits if the remaining voters would not have quorum':
      [view([m1, dead(m2), longDead(m3)]), request('m3'), waits('MemberDown'), /not have quorum/],
    'waits while another member is pending':
      [view([m1, m2, longDead(m3), learner('x')]), request('m3'), waits('JoinInProgress')],
    'replaces even if etcd requires all voters, so that two dead voters do not deadlock': [
      view([...threeVoters.map(onOldEtcd), dead(voter('m4')), longDead(voter('m5'))]),
      request('m5'),
      { kind: 'replace' }
    ],
    'replaces even if the cluster is full':
      [view([...sevenVoters.slice(0, 6), longDead(voter('g'))]), request('g'), { kind: 'replace' }]
  },
  'new member': {
    'refuses if the cluster is full': [view(sevenVoters), joinRequest, refused('ClusterFull')],
    'refuses if the cluster is full and cleanup is disabled':
      [view([...sevenVoters.slice(1), dead(m1)]), joinRequest, refused('ClusterFull')],
    'refuses if cleanup has nothing to remove':
      [view(sevenVoters), joinRequest, refused('ClusterFull'), undefined, withCleanup],
    'waits if cleanup can make room':
      [view([...sevenVoters.slice(1), dead(m1)]), joinRequest, waits('MemberDown'), /cleanup removes/, withCleanup],
    'does not mention a disabled cleanup': [view([m1, m2, dead(m3)]), joinRequest, waits('MemberDown'), /is down$/],
    'waits and names the dead voter if one of three is down':
      [view([m1, m2, dead(m3)]), joinRequest, waits('MemberDown'), /m3/],
    'admits if one of four voters is down':
      [view([...threeVoters, dead(voter('m4'))]), joinRequest, { kind: 'admit' }],
    'waits if a voter is down and etcd requires all voters': [
      view([...threeVoters.map(onOldEtcd), dead(voter('m4'))]),
      joinRequest,
      waits('MemberDown'),
      /this version of etcd.*m4/
    ],
    'defers to etcd if the server cannot reach a live voter\'s peer URL': [
      view([...threeVoters.map(onOldEtcd), voter('m4', { ready: false, peerUnreachableForMs: 60_000 })]),
      joinRequest,
      { kind: 'admit' }
    ],
    'waits if another joiner is ahead in the queue':
      [view(threeVoters), joinRequest, waits('Queued'), undefined, { mustYield: true }],
    'admits a joiner to a healthy cluster': [view(threeVoters), joinRequest, { kind: 'admit' }],
    'admits a joiner to a single-voter cluster': [view([m1]), joinRequest, { kind: 'admit' }],
    'waits if one of two voters is down': [view([m1, dead(m2)]), joinRequest, waits('MemberDown')]
  }
}

for (const [title, cases] of Object.entries(rows)) {
  t.test(title, async t => {
    for (const [name, [cluster, request, verdict, detail, context]] of Object.entries(cases)) {
      const actual = decideJoin(cluster, request, { policy, mustYield: false, ...context })
      t.match(actual, verdict, name)
      if (detail !== undefined) t.match('detail' in actual ? actual.detail : '', detail, name)
    }
  })
}

t.test('never evicts a member that is alive, unstarted or a voter on a presumption', async t => {
  const decide = (member: ObservedMember, joiner: JoinRequest, overrides = ownedByK0s): Verdict =>
    decideJoin(view([m1, m2, member], overrides), joiner, { policy, mustYield: false })
  t.notOk('evict' in decide(learner('n'), dataLossRequest('n')))
  t.notOk('evict' in decide(dead(learner('n'), 9_999), request('n', sameToken)))
  t.notOk('evict' in decide(unstarted('n', { unreachableForMs: 3_600_000 }), joinRequest, evicting))
  t.notOk('evict' in decide(dead(voter('n')), dataLossRequest('n')))
})

t.test('a blocker is persistent unless it clears by itself', async t => {
  const reason = (...pending: ObservedMember[]): unknown => persistentBlocker(view([m1, ...pending]), policy)?.reason
  t.equal(reason(learner('n', { observedForMs: 29_999 })), undefined)
  t.equal(reason(learner('n', { observedForMs: 30_000 }), unstarted('x')), 'JoinInProgress')
  t.equal(reason(unstarted('n', { isLearner: false })), 'JoinInProgress')
  t.equal(reason(dead(m2)), 'MemberDown')
  for (const findBlocker of [admissionBlocker, persistentBlocker]) {
    t.match(findBlocker(view([m1], { pause: paused }), policy), waits('Paused'))
    t.match(findBlocker(view(sevenVoters), policy), refused('ClusterFull'))
  }
  const isPersistent = (members: ObservedMember[], joiner = joinRequest): boolean =>
    isPersistentBlocker(decideJoin(view(members), joiner, { policy, mustYield: false }))
  t.same([[m1], [m1, learner('x')], [m1, dead(m2)], sevenVoters].map(each => isPersistent(each)),
    [false, false, true, true])
  t.same([request('m3'), hostProof('challenge')].map(each => isPersistent([m1, m2, dead(m3, 1)], each)), [true, false])
})

t.test('an unstarted voter is missing, but neither ready nor dead', async t => {
  const cluster = view([m1, dead(m2), voter('n', { name: '', clientUrls: [] }), unstarted('x', { isLearner: false })])
  t.same([readyVoters, deadVoters].map(select => select(cluster).map(({ name }) => name)), [['m1'], ['m2']])
  t.equal(missingVoters(cluster).length, 3)
  t.same([voter('n', { name: '' }), voter('n', { clientUrls: [] })].map(isStarted), [true, true])
})

t.test('pending members are ordered by age, then by ID', async t => {
  const pending = ([['3', 9], ['9', 5], ['10', 5], ['1', 1]] as const)
    .map(([id, observedForMs]) => learner(id, { id: memberId(id), observedForMs }))
  for (const members of [pending, pending.toReversed()]) t.same(pendingMembers(view(members)), pending)
})

t.test('all voters are required only if every known version requires them', async t => {
  const current = { ...m2, version: '3.6.17', requiresAllVoters: false }
  const clusters = [[onOldEtcd(m1), m2], [onOldEtcd(m1), current], [m1]]
  t.same(clusters.map(members => clusterRequiresAllVoters(view(members))), [true, false, false])
})

t.test('a pending member is described by its record, its ID and its own lock', async t => {
  const [started, pending] = [learner('n'), unstarted('n')]
  const lockedFor = (value: object): ClusterView =>
    view([m1, started], { lock: { createRevision: 1n, value: { ...lockHeldFor('n').value, ...value } } })
  t.equal(explainPending(lockedFor({ memberId: started.id, message: 'slow' }), started), 'slow')
  t.equal(explainPending(lockedFor({ memberId: m1.id, message: 'slow' }), started), undefined)
  t.same([{}, { operation: 'defrag' }].map(value => findMembershipLock(lockedFor(value))?.node), ['n', undefined])
  t.equal(findMembershipLock(view([m1])), undefined)
  t.same([view([]), view([], ownedByK0s)].map(cluster => displayName(cluster, pending)), [hexId(pending.id), 'n'])
  t.match(formatMember(pending), /n\.example:2380 \(never started/)
})

t.test('a member ID is at most 16 hexadecimal digits', async t => {
  t.equal(memberIdFromHex('Ffffffffffffffff'), '18446744073709551615')
  for (const text of ['', 'x1', '1x', '1'.repeat(17)]) t.equal(memberIdFromHex(text), undefined, text)
})

t.test('does not reveal whether anything listens at an unstarted member\'s peer URL', async t => {
  const probeResults: ReadonlyArray<Partial<ObservedMember>> = [
    { unreachableForMs: 60_000 },
    { alive: true, unreachableForMs: 0, peer: 'unidentified', tlsError: 'has expired' },
    { alive: true, unreachableForMs: 0, peer: 'uninitialized' },
    { unreachableForMs: 60_000, peer: 'foreign' }
  ]
  const responses = probeResults.map(probeResult => {
    const pending = unstarted('n', { observedForMs: 60_000, ...probeResult })
    const cluster = view([...threeVoters, pending], { records: records({ n: {} }) })
    const verdicts = [joinRequest, conflictingRequest, request('other'), dataLossRequest('n')].map(request => {
      // `evict` is internal and is never sent to the joiner.
      return { ...decideJoin(cluster, request, { policy, mustYield: false }), evict: undefined }
    })
    return [...verdicts, persistentBlocker(cluster, policy)]
  })
  for (const response of responses) t.same(response, responses[0])
})

const anyMember = fc.record({
  name: fc.constantFrom('a', 'b', 'c', 'd', 'e', 'n'),
  kind: fc.constantFrom('voter', 'dead', 'learner', 'deadLearner', 'unstarted', 'unstartedVoter'),
  downForMs: fc.nat(30_000)
}).map(({ name, kind, downForMs }) => {
  switch (kind) {
    case 'dead': return dead(voter(name), downForMs)
    case 'learner': return learner(name)
    case 'deadLearner': return dead(learner(name), downForMs)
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
  locked: fc.boolean()
}).map(({ members, stale, pause, alarm, locked }) => view(members, {
  stale,
  pause: pause ? paused : undefined,
  alarms: alarm ? ['NOSPACE'] : [],
  lock: locked ? lockHeldFor('x') : undefined
}))
const anyRequest = fc.constantFrom(joinRequest, dataLossRequest('n'))

t.test('never admits during a membership change, a pause, an alarm or quorum loss', async t => {
  fc.assert(fc.property(anyView, anyRequest, (cluster, request) => {
    const verdict = decideJoin(cluster, request, { policy, mustYield: false })
    if (verdict.kind !== 'admit' && verdict.kind !== 'replace') return true
    const remaining = voters(cluster).filter(member => verdict.kind === 'admit' || member.id !== verdict.remove)
    const ready = remaining.filter(member => member.ready)
    return !cluster.stale && cluster.pause === undefined && cluster.alarms.length === 0 && cluster.lock === undefined &&
      cluster.members.every(member => !member.isLearner && member.name !== '') &&
      remaining.length > 0 && (remaining.length === 1 || ready.length >= quorum(remaining.length))
  }), { numRuns: 3_000 })
  t.pass('3,000 views')
})

t.test('never grants a membership while any member has an unsafe peer URL', async t => {
  fc.assert(fc.property(anyView, anyRequest, fc.nat(), (cluster, request, seed) => {
    const position = seed % cluster.members.length
    const members = cluster.members.with(position, withUnsafeUrl(cluster.members[position]!))
    const { kind } = decideJoin({ ...cluster, members }, request, { policy, mustYield: false })
    return kind === 'wait' || kind === 'refuse'
  }), { seed: 1, numRuns: 3_000 })
  t.pass('3,000 views')
})

t.test('only resumes the member that has the joiner\'s peer URL', async t => {
  fc.assert(fc.property(anyView, anyRequest, (cluster, request) => {
    const verdict = decideJoin(cluster, request, { policy, mustYield: false })
    return verdict.kind !== 'resume' || verdict.member === fakeMemberId('n')
  }), { numRuns: 3_000 })
  t.pass('3,000 views')
})

t.test('a joiner waits while a defragmentation holds the join lock', async t => {
  const { value, createRevision } = lockHeldFor('m2')
  const cluster = view(threeVoters, { lock: { value: { ...value, operation: 'defrag' }, createRevision } })
  const verdict = decideJoin(cluster, joinRequest, { policy, mustYield: false })
  t.match(verdict, { ...waits('Defragmenting'), detail: /on m2/ })
})
