import t from 'tap'
import {
  chooseDelivery, classifyOldMembers, compareSurvivors, decideFinish, decideRestore, describeSilence, findRivals,
  listForeignIds
} from '../../../../src/cluster/restore/rules.ts'
import type {
  FinishDecision, FinishFacts, RestoreBlocker, RestoreConsent, RestoreDecision, RestoreFacts, Rival
} from '../../../../src/cluster/restore/rules.ts'
import type { SurveyedCluster } from '../../../../src/cluster/restore/survey.ts'
import { assessRelease, canTakeClaim } from '../../../../src/platforms/kubernetes/restore-rules.ts'
import type { ReleaseFacts } from '../../../../src/platforms/kubernetes/restore-rules.ts'
import { replaced } from '../../member/notices.ts'
import { CA, cluster, FACTS, M1, M2, M3, M4, M5, RELEASE, responding } from './facts.ts'

const NO_CONSENT: RestoreConsent = { isForced: false, namedIds: [], assumedLost: [] }
const ASSUME_LOST: RestoreConsent = { isForced: false, namedIds: [], assumedLost: 'all' }
const FORCE: RestoreConsent = { isForced: true, namedIds: [], assumedLost: [] }
const OTHER_CA = { cert: 'other cert', key: 'other key' }
const ARCHIVE = { ...FACTS.source, format: 'archive' } as const
const SNAPSHOT = { format: 'snapshot', clusterId: undefined, cas: { ca: undefined, clusterCa: undefined } } as const

type Changes = Partial<RestoreFacts> & { readonly release?: ReleaseFacts }

function toFacts ({ release, ...changes }: Changes): RestoreFacts {
  const facts = { ...FACTS, ...changes }
  return release === undefined ? facts : { ...facts, arbiter: assessRelease(release, facts) }
}

const decide = (changes: Changes, consent: RestoreConsent): RestoreDecision => decideRestore(toFacts(changes), consent)
const naming = (...namedIds: string[]): RestoreConsent => ({ ...FORCE, namedIds })
const toCode = (decision: RestoreDecision): string => decision.kind === 'refuse' ? decision.code : decision.kind
const toMessage = (decision: RestoreDecision): string => decision.kind === 'refuse' ? decision.message : ''
const old = (fields: Partial<SurveyedCluster>): Partial<RestoreFacts> => ({ clusters: [cluster(fields)] })
const inPod = (fields: Partial<ReleaseFacts>): Changes => ({ release: { ...RELEASE, ...fields } })

/** Each case lists its blockers. The first one is the code of the refusal, and full consent overrides them all. */
function testBlockers (
  title: string, cases: Record<string, [Changes, ...Array<RestoreBlocker['code']>]>
): void {
  t.test(title, async t => {
    for (const [name, [facts, ...codes]] of Object.entries(cases)) {
      const forced = decide(facts, naming(...listForeignIds(toFacts(facts))))
      const overridden = forced.kind === 'proceed' && forced.overridden.map(({ code }) => code)
      t.strictSame([toCode(decide(facts, ASSUME_LOST)), overridden], [codes[0] ?? 'proceed', codes], name)
    }
  })
}

testBlockers('a cluster that has quorum, or may have, blocks a restore', {
  'no quorum': [{}],
  'verified': [old({ quorum: 'present' }), 'ClusterHasQuorum'],
  'reported by a server': [old({ quorum: 'reported' }), 'ClusterHasQuorum'],
  'no certificate to ask with': [old({ quorum: 'unknown' }), 'QuorumUnknown'],
  'an unverified member of a snapshot': [{ unverifiedUrls: [M2] }, 'QuorumUnknown'],
  'no ready pod': [inPod({})],
  'a ready pod': [inPod({ readyPods: 1 }), 'ClusterHasQuorum'],
  'both, reported once': [{ ...inPod({ readyPods: 1 }), ...old({ quorum: 'present' }) }, 'ClusterHasQuorum']
})

t.test('nothing overrides a serving cluster that obeys a key that this host lacks', async t => {
  const serving = (...otherCaUrls: string[]): SurveyedCluster => cluster({ quorum: 'reported', otherCaUrls })
  const cases: Record<string, [Changes, string]> = {
    'most of the own cluster': [{ clusters: [serving(M2, M3)] }, 'CannotFence'],
    'one host of the own cluster, which may be compromised': [{ clusters: [serving(M2)] }, 'proceed'],
    'the same host on two ports': [{ clusters: [serving(M2, M2.replace(/\d+$/, '9443'))] }, 'proceed'],
    'one host of a foreign cluster': [{ clusters: [serving(M2)], isSpare: true }, 'CannotFence'],
    'another of its CAs is known': [{ clusters: [serving(M2, M3), { ...serving(), ca: OTHER_CA }] }, 'proceed']
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.equal(toCode(decide(facts, { ...naming('a'), assumedLost: 'all' })), expected, name)
  }
})

const superseded = cluster({ notice: replaced('a', 'b', 100) })
const successor = cluster({ clusterId: 'b', peerUrls: [M4] })

testBlockers('an earlier restore that the operator may not know of blocks a restore', {
  'down': [{ clusters: [superseded, successor] }, 'AlreadyRestored'],
  'down, on a new host': [{ clusters: [superseded, successor], local: undefined }, 'AlreadyRestored'],
  'serving': [{ clusters: [superseded, { ...successor, quorum: 'present' }] }, 'ClusterHasQuorum'],
  'beyond the limits of the survey': [{ clusters: [superseded] }],
  'superseded in turn': [{ clusters: [superseded, { ...successor, notice: replaced('b', 'a', 200) }] }],
  'superseded by the cluster on this host': [{
    clusters: [superseded, successor], local: { ...cluster({ clusterId: 'c' }), history: [replaced('b', 'c', 200)] }
  }],
  'this host is in it': [{ clusters: [superseded, successor], local: successor }],
  'the backup is from it': [{ clusters: [superseded, successor], source: { ...ARCHIVE, clusterId: 'b' } }]
})

testBlockers('a local member with another CA blocks a restore', {
  'another CA': [{ local: cluster({ ca: OTHER_CA }) }, 'DataForeign'],
  'no member': [{ local: undefined }],
  'a source without a CA': [{ source: SNAPSHOT }]
})

const withRevisions = (own: bigint | undefined, other: bigint | undefined): Partial<RestoreFacts> =>
  old({ running: [responding(M2, { revision: other }), responding(M1, { revision: own })] })

testBlockers('a survivor with newer data blocks a restore from the local data', {
  'newer': [withRevisions(5n, 6n), 'NewerMemberExists'],
  'newer, unless the local WAL closes the gap': [{ ...withRevisions(5n, 6n), uncommittedEntries: 1n }],
  'newer than the whole local WAL': [{ ...withRevisions(5n, 7n), uncommittedEntries: 1n }, 'NewerMemberExists'],
  'equal': [withRevisions(6n, 6n)],
  'older': [withRevisions(7n, 6n)],
  'its revision is unknown': [withRevisions(5n, undefined), 'RevisionUnknown'],
  'unknown, and another cluster is listed first': [
    { clusters: [cluster({ clusterId: 'b', quorum: 'present' }), ...withRevisions(5n, undefined).clusters!] },
    'ClusterHasQuorum', 'RevisionUnknown'
  ],
  'both are unknown': [withRevisions(undefined, undefined), 'RevisionUnknown'],
  'unknown, in a working cluster':
    [old({ quorum: 'present', running: [responding(M2, { revision: undefined })] }), 'ClusterHasQuorum'],
  'the local revision is not known yet': [withRevisions(undefined, 6n)],
  'newer than the staged data': [{ ...withRevisions(undefined, 6n), localRevision: 5n }, 'NewerMemberExists'],
  'equal to the staged data': [{ ...withRevisions(undefined, 6n), localRevision: 6n }],
  'unknown, from a backup': [{ ...withRevisions(5n, undefined), source: ARCHIVE }],
  'from a backup': [{ ...withRevisions(5n, 6n), source: ARCHIVE }]
})

t.test('a refusal shows every blocker that --force would override', async t => {
  const facts = { ...old({ quorum: 'present', running: [responding(M2)] }), local: cluster({ ca: OTHER_CA }) }
  t.match(toMessage(decide(facts, NO_CONSENT)), /https:\/\/m2:2380.*\n.*--new-ca.*--force/)
})

t.test('a refusal that advises --force names every cluster that it would stop', async t => {
  const clusters = [
    cluster({ quorum: 'present' }),
    cluster({ clusterId: 'b', peerUrls: [M4] }),
    cluster({ clusterId: 'c', peerUrls: [M5], ca: { ...CA, key: undefined } })
  ]
  const message = toMessage(decide({ clusters }, NO_CONSENT))
  t.match(message, /--force --replace-cluster b, which stops cluster a \(on m1, m2, m3\) and cluster b \(on m4\)$/)
})

const SPARE = { source: ARCHIVE, local: undefined, isSpare: true, ownUrls: [] }
const QUORUM = { quorum: 'present', running: [responding(M2), responding(M3)] } as const
const ORIGINAL_URL = 'https://10.0.0.9:2379'

t.test('--force applies to a cluster of which this host is not a member only if that is named', async t => {
  const leaderless = { running: [responding(M2), responding(M3)] }
  const replacedA = { ...superseded, ...leaderless }
  const servingB = { ...successor, quorum: 'present', running: [responding(M4)] } as const
  const underNewCa = { ...replacedA, notice: { ...replaced('a', 'b', 100), hasNewCa: true } }
  const balancer = { quorum: 'reported', running: [responding('https://production:9443')] } as const
  const emptyPod = { source: ARCHIVE, local: undefined, ...inPod({ claimedId: undefined }) }
  const clone = (isResponding: boolean): Changes => ({ original: { url: ORIGINAL_URL, isResponding } })
  const cases: Record<string, [Changes, code: string, ...neededIds: string[]]> = {
    'a member': [old(QUORUM), 'proceed'],
    'a member, whose peers are silent': [{}, 'proceed'],
    'a spare host': [{ ...SPARE, ...old(QUORUM) }, 'ClusterNotNamed', 'a'],
    'quorum is only reported': [{ ...SPARE, ...old(balancer) }, 'ClusterNotNamed', 'a'],
    'quorum is unknown, and nothing can be signed':
      [{ ...SPARE, ...old({ quorum: 'unknown', ca: { ...CA, key: undefined } }) }, 'proceed'],
    'quorum is lost': [{ ...SPARE, ...old(leaderless) }, 'proceed'],
    'the members are silent': [SPARE, 'MembersSilent', 'a'],
    'the only member was on this host': [{ ...SPARE, ...old({ peerUrls: [M1] }), ownUrls: [M1] }, 'MembersSilent', 'a'],
    'a plain snapshot fences nothing':
      [{ ...SPARE, source: SNAPSHOT, clusters: [], snapshotMembers: [M2, M3], unverifiedUrls: [M2] }, 'proceed'],
    'the member has left': [{ ...old(QUORUM), hasLeft: true }, 'ClusterNotNamed', 'a'],
    'the member was uninstalled': [{ ...old(QUORUM), isSpare: true }, 'ClusterNotNamed', 'a'],
    'a clone, whose cluster serves': [{ ...old(QUORUM), ...clone(false) }, 'ClusterNotNamed', 'a'],
    'a clone, whose original runs': [{ ...old(leaderless), ...clone(true) }, 'ClusterNotNamed', 'a'],
    'a clone, whose original is silent': [{ ...old(leaderless), ...clone(false) }, 'MembersSilent', 'a'],
    'a successor serves': [{ clusters: [replacedA, servingB] }, 'ClusterNotNamed', 'b'],
    'a successor is down': [{ clusters: [replacedA, successor] }, 'ClusterNotNamed', 'b'],
    'the same, and its predecessor is silent':
      [{ ...SPARE, clusters: [superseded, successor] }, 'ClusterNotNamed', 'a', 'b'],
    'a successor cannot be fenced': [{ clusters: [underNewCa, successor] }, 'proceed'],
    'a predecessor serves': [{ clusters: [cluster(QUORUM), servingB], local: servingB }, 'ClusterNotNamed', 'a'],
    'a predecessor had the same hosts': [{ clusters: [cluster(), cluster({ clusterId: 'b' })] }, 'proceed'],
    'two clusters serve': [{ ...SPARE, clusters: [cluster(QUORUM), servingB] }, 'ClusterNotNamed', 'a', 'b'],
    'an empty pod, and the other pods serve': [{ ...emptyPod, ...old(QUORUM) }, 'proceed'],
    'an empty pod, and the other pods are silent': [emptyPod, 'proceed'],
    'an empty pod, and the claimed cluster': [{ ...emptyPod, ...inPod({}), ...old(balancer) }, 'proceed'],
    'an empty pod, and a cluster outside its release': [{ ...emptyPod, ...old(balancer) }, 'ClusterNotNamed', 'a']
  }
  for (const [name, [facts, code, ...neededIds]] of Object.entries(cases)) {
    t.equal(toCode(decide(facts, FORCE)), code, name)
    t.equal(toCode(decide(facts, naming(...neededIds))), 'proceed', `${name}, if named`)
    for (const omittedId of neededIds) {
      const consent = naming('f', ...neededIds.filter(id => id !== omittedId))
      t.equal(decide(facts, consent).kind, 'refuse', `${name}, unless ${omittedId} is named`)
    }
    const declared = decide(facts, { ...FORCE, assumedLost: 'all' })
    t.equal(toCode(declared), code === 'MembersSilent' ? 'proceed' : code, `${name}, with --assume-lost`)
    if (code !== 'ClusterNotNamed') continue
    const options = neededIds.map(id => ` --replace-cluster ${id}`).join('')
    t.match(toMessage(decide(facts, NO_CONSENT)), `use --force${options}, `, `${name}: the advice is complete`)
  }
})

t.test('a refusal to stop an unnamed cluster leads to a drill where one is possible', async t => {
  const hint = /^To make a copy.*--no-fence.*--replace-cluster a$/
  t.match(decide({ ...SPARE, ...old(QUORUM) }, FORCE), { evidence: [/Cluster a .*m2, m3/], hint })
  t.match(decide({ ...old(QUORUM), hasLeft: true }, FORCE), { hint: /add --replace-cluster a$/ })
})

t.test('a refusal offers a drill only where one is possible', async t => {
  const spare = { source: ARCHIVE, local: undefined, isSpare: true }
  const serving = old({ quorum: 'present' })
  t.match(toMessage(decide({ ...spare, ...serving }, NO_CONSENT)), /--no-fence.*--force/)
  t.match(toMessage(decide(spare, NO_CONSENT)), /--no-fence.*--assume-lost/)
  t.notMatch(toMessage(decide({ ...spare, ...serving, isSpare: false }, NO_CONSENT)), '--no-fence')
  t.notMatch(toMessage(decide({ ...serving, isSpare: true }, NO_CONSENT)), '--no-fence', 'not from the local data')
})

t.test('only the members of the local cluster are compared as survivors', async t => {
  const running = [responding(M2, { revision: 6n }), responding(M1, { revision: 5n })]
  const other = cluster({ clusterId: 'b', running: [responding(M3)] })
  const nothing = { ownRevision: undefined, others: [] }
  t.strictSame(compareSurvivors({ ...FACTS, clusters: [other, cluster({ running })] }),
    { ownRevision: 5n, others: [running[0]] })
  t.strictSame(compareSurvivors({ ...FACTS, clusters: [other] }), nothing)
  t.strictSame(compareSurvivors({ ...FACTS, ...old({ running }), source: ARCHIVE }), nothing)
})

t.test('a restore relies on the silent members if they could have quorum', async t => {
  const five = [M1, M2, M3, M4, M5]
  const replacement = cluster({ clusterId: 'b', memberLists: [], running: [responding(M2, { isLeaderless: false })] })
  const alone = old({ peerUrls: [M1] })
  const cases: Record<string, [Changes, string[]]> = {
    'two of three are silent': [{}, [M2, M3]],
    'all are silent, on a new host': [{ ownUrls: [] }, [M1, M2, M3]],
    'one has no leader': [old({ running: [responding(M2)] }), []],
    'one responds, but may have a leader': [old({ running: [responding(M2, { isLeaderless: false })] }), [M2, M3]],
    'one host has moved to another cluster': [{ clusters: [cluster(), replacement] }, []],
    'three of five are silent': [old({ peerUrls: five, running: [responding(M2)] }), [M3, M4, M5]],
    'two of five are silent': [old({ peerUrls: five, running: [responding(M2), responding(M3)] }), []],
    'half are silent, and one may be a learner': [old({ peerUrls: [M1, M2] }), [M2]],
    'according to any member list': [old({ memberLists: [[M1], [M1, M4, M5]] }), [M4, M5]],
    'according to a plain snapshot': [{ clusters: [], snapshotMembers: [M1, M2, M3] }, [M2, M3]],
    'the only member is on this host': [alone, []],
    'the cluster may have grown onto other pods': [{ ...alone, ...inPod({}) }, [M2, M3]],
    'even if the claim was deleted': [{ ...alone, ...inPod({ claimedId: undefined }) }, [M2, M3]],
    'a pod responds, but may have a leader':
      [{ ...old({ peerUrls: [M1], running: [responding(M2, { isLeaderless: false })] }), ...inPod({}) }, [M2, M3]],
    'a pod has stated that it is empty': [inPod({ idleUrls: [M2] }), []]
  }
  for (const [name, [facts, silentUrls]] of Object.entries(cases)) {
    t.strictSame(decide(facts, ASSUME_LOST), { kind: 'proceed', overridden: [], silentUrls }, name)
    t.equal(toCode(decide(facts, NO_CONSENT)), silentUrls.length > 0 ? 'MembersSilent' : 'proceed', name)
  }
})

t.test('a backup that lists only this host is no evidence, unless its data confirms the list', async t => {
  const alone = cluster({ peerUrls: [M1] })
  const backup = { source: ARCHIVE, clusters: [alone], local: undefined }
  const grown = cluster({ memberLists: [[M1], [M1, M2, M3]], running: [responding(M2)] })
  const cases: Record<string, [Partial<RestoreFacts>, string[]]> = {
    'the host is empty': [backup, [M1]],
    'it has only its state file': [{ ...backup, local: { ...alone, lacksMemberList: true } }, [M1]],
    'it has the data of another cluster': [{ ...backup, local: { ...alone, clusterId: 'b' } }, [M1]],
    'it has the data': [{ ...backup, local: alone }, []],
    'the local data is restored, and its list is unreadable':
      [{ ...backup, source: { ...ARCHIVE, format: 'local' }, local: { ...alone, lacksMemberList: true } }, [M1]],
    'a member that joined later has a newer list': [{ ...backup, clusters: [grown] }, []],
    'a plain snapshot': [{ source: SNAPSHOT, clusters: [], local: undefined, snapshotMembers: [M1] }, [M1]],
    'the data of another etcd is its own evidence':
      [{ source: { ...SNAPSHOT, format: 'local' }, clusters: [], local: undefined, snapshotMembers: [M1] }, []],
    'the release has no other pod': [{ ...backup, ...inPod({ podUrls: [M1] }) }, []]
  }
  for (const [name, [facts, silentUrls]] of Object.entries(cases)) {
    t.strictSame(decide(facts, ASSUME_LOST), { kind: 'proceed', overridden: [], silentUrls }, name)
    t.equal(toCode(decide(facts, NO_CONSENT)), silentUrls.length > 0 ? 'MembersSilent' : 'proceed', name)
  }
})

t.test('a refusal for silence says how old the member list of a backup is', async t => {
  const source = { ...ARCHIVE, memberListAge: '3h' }
  t.match(toMessage(decide({ source }, NO_CONSENT)), /m2, m3.*3h old/)
  t.match(toMessage(decide({ source, local: undefined, ...old({ peerUrls: [M1] }) }, NO_CONSENT)), /only this.*3h old/)
  t.match(toMessage(decide({ source: SNAPSHOT }, NO_CONSENT)), 'unknown age')
  t.notMatch(toMessage(decide({}, NO_CONSENT)), 'member list')
})

t.test('the operator must declare every silent member lost', async t => {
  t.equal(toCode(decide({}, { isForced: false, namedIds: [], assumedLost: [M2] })), 'MembersSilent')
  t.equal(toCode(decide({}, { isForced: false, namedIds: [], assumedLost: [M2, M3] })), 'proceed')
  t.equal(toCode(decide({}, FORCE)), 'proceed')
})

t.test('a forced restore does not call the members of a working cluster silent', async t => {
  const serving = [M2, M3].map(url => responding(url, { isLeaderless: false }))
  const working = old({ quorum: 'present', running: serving })
  const servers = ['https://m2:9443', 'https://m3:9443'].map(url => responding(url))
  const reported = old({ quorum: 'reported', running: servers })
  const cases = { 'on a host': working, 'in a pod': { ...working, ...inPod({}) }, 'by their servers': reported }
  for (const [name, facts] of Object.entries(cases)) {
    t.match(decide(facts, FORCE), { kind: 'proceed', silentUrls: { length: 0 } }, name)
  }
  t.has(decide(old({ running: serving }), FORCE), { silentUrls: [M2, M3] }, 'unless no quorum was seen')
})

t.test('a refusal for silence names the hosts and --assume-lost, but never --force', async t => {
  const message = toMessage(decide({}, NO_CONSENT))
  t.match(message, /m2, m3.*--assume-lost/)
  t.notMatch(message, '--force')
  t.match(describeSilence([M2, 'https://m2:2381', M3], FACTS), ' on m2, m3 ', 'each host once')
})

t.test('not even --force replaces a claimed cluster that cannot be fenced', async t => {
  const cases: Record<string, [Changes, string]> = {
    'its CA key is here': [inPod({}), 'proceed'],
    'the Secret is missing': [inPod({ caCert: undefined }), 'proceed'],
    'the Secret has another CA': [inPod({ caCert: OTHER_CA.cert }), 'CannotFence'],
    'its CA key is missing': [{ ...inPod({}), ...old({ ca: { ...CA, key: undefined } }) }, 'CannotFence'],
    'it is unknown': [inPod({ claimedId: 'c' }), 'CannotFence'],
    'only the Secret still names it': [inPod({ claimedId: undefined, secretId: 'c' }), 'CannotFence'],
    'the claim outranks the Secret': [inPod({ secretId: 'c' }), 'proceed'],
    'one other pod may have its data': [inPod({ claimedId: 'c', idleUrls: [M2] }), 'CannotFence'],
    'the other pods are empty': [inPod({ claimedId: 'c', idleUrls: [M2, M3] }), 'proceed']
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) t.equal(toCode(decide(facts, FORCE)), expected, name)
})

t.test('a restore takes the claim only from a cluster that it knew of', async t => {
  const targets = ['a', 'd'].map(clusterId => ({ clusterId, ca: CA, peerUrls: [], servers: [] }))
  const cases: Record<string, [string | undefined, boolean]> = {
    'none': [undefined, true],
    'itself': ['b', true],
    'its predecessor': ['e', true],
    'a cluster that it fences': ['a', true],
    'a restore that has overtaken it': ['c', false]
  }
  for (const [name, [claimedId, expected]] of Object.entries(cases)) {
    t.equal(canTakeClaim({ clusterId: 'b', predecessorId: 'e', targets }, claimedId), expected, name)
  }
})

t.test('a restored member has a rival only where there is evidence of one', async t => {
  const minority = cluster({ clusterId: 'b', peerUrls: [M4], running: [responding(M2)] })
  const [verified, reported] = [{ ...minority, quorum: 'present' }, { ...minority, quorum: 'reported' }] as const
  const cases: Record<string, [clusters: SurveyedCluster[], rivals: Rival[], whenForced?: Rival[]]> = {
    'a verified quorum': [[verified], [{ clusterId: 'b', url: M2 }]],
    'itself': [[{ ...verified, clusterId: 'c' }], []],
    'a minority': [[superseded, minority], []],
    'no member': [[{ ...verified, running: [] }], []],
    'an unverified report': [[cluster({ notice: replaced('a', 'd', 100) }), reported], []],
    'a report that a notice confirms': [[superseded, reported], [{ clusterId: 'b', url: M4 }], []],
    'the same, without a peer URL': [[superseded, { ...reported, peerUrls: [] }], [{ clusterId: 'b', url: M2 }], []]
  }
  for (const [name, [clusters, rivals, whenForced = rivals]] of Object.entries(cases)) {
    t.strictSame(findRivals({ clusters, unverifiedUrls: [] }, 'c', false), rivals, name)
    t.strictSame(findRivals({ clusters, unverifiedUrls: [] }, 'c', true), whenForced, `${name}, with --force`)
  }
})

t.test('unverified members of a snapshot are rivals, in the order of their URLs, unless forced', async t => {
  const survey = { clusters: [], unverifiedUrls: [M3, M2, M4] }
  t.strictSame(findRivals(survey, 'c', false), [M2, M3, M4].map(url => ({ clusterId: undefined, url })))
  t.strictSame(findRivals(survey, 'c', true), [])
})

t.test('a restore ends with one cluster, or reports that it could not', async t => {
  const [lower, higher] = [{ clusterId: 'b', url: M1 }, { clusterId: 'b', url: M3 }]
  const fenced = { clusterId: 'a', url: M1 }
  const facts: FinishFacts = {
    rivals: [lower], ownPeerUrl: M2, fencedIds: ['a', 'd'], forcedIds: [], waitedMs: 0, hasNewCa: false,
    isChosen: false
  }
  const forcedIds = facts.fencedIds
  const cases: Record<string, [Partial<FinishFacts>, FinishDecision]> = {
    'no rival': [{ rivals: [] }, { kind: 'finish' }],
    'a concurrent restore with a lower URL': [{}, { kind: 'yield', rival: lower }],
    'one with a higher URL': [{ rivals: [higher], waitedMs: 59_999 }, { kind: 'wait' }],
    'one that does not yield': [{ rivals: [higher], waitedMs: 60_000 }, { kind: 'yield', rival: higher }],
    'a cluster that has its notice': [{ rivals: [fenced], waitedMs: 9_999 }, { kind: 'wait' }],
    'one that does not obey': [{ rivals: [fenced], waitedMs: 10_000 }, { kind: 'yield', rival: fenced }],
    '--force': [{ forcedIds }, { kind: 'yield', rival: lower }],
    '--new-ca': [{ hasNewCa: true }, { kind: 'yield', rival: lower }],
    '--force --new-ca': [{ forcedIds, hasNewCa: true }, { kind: 'report', rival: lower }],
    '--force, and a cluster that it has ordered to stop':
      [{ forcedIds, rivals: [fenced], waitedMs: 10_000 }, { kind: 'report', rival: fenced }],
    '--force, and a cluster that was not named':
      [{ forcedIds: ['d'], rivals: [fenced], waitedMs: 10_000 }, { kind: 'yield', rival: fenced }],
    'in a pod': [{ isChosen: true }, { kind: 'report', rival: lower }]
  }
  for (const [name, [changes, expected]] of Object.entries(cases)) {
    t.strictSame(decideFinish({ ...facts, ...changes }), expected, name)
  }
})

t.test('a restore on a copy needs evidence about the original, even if the peer URL leads to the copy', async t => {
  const url = 'https://10.0.0.9:2379'
  const running = { original: { url, isResponding: true } }
  t.equal(toCode(decide(running, ASSUME_LOST)), 'DataCloned')
  const forced = decide(running, naming('a'))
  t.strictSame(forced.kind === 'proceed' && forced.silentUrls, [M2, M3], 'the original is not among the silent')

  const silent = { original: { url, isResponding: false } }
  const { silentUrls: others } = { silentUrls: [], ...decide({}, ASSUME_LOST) }
  t.equal(toCode(decide(silent, { isForced: false, namedIds: [], assumedLost: others })), 'MembersSilent')
  t.equal(toCode(decide(silent, ASSUME_LOST)), 'proceed')
})

t.test('only force or the claim turns a notice into an order', async t => {
  const facts = { isForced: false, chosenAtMs: undefined, stagedAtMs: 1, nowMs: 3 }
  t.same(chooseDelivery(facts), { kind: 'notice', atMs: 1 })
  t.same(chooseDelivery({ ...facts, isForced: true }), { kind: 'order', atMs: 3 })
  t.same(chooseDelivery({ ...facts, chosenAtMs: 2 }), { kind: 'order', atMs: 2 })
  t.same(chooseDelivery({ ...facts, chosenAtMs: 2, isForced: true }), { kind: 'order', atMs: 2 })
})

t.test('an old member can be fenced only with the ID and the CA key of its cluster', async t => {
  const withKey = cluster({ peerUrls: [M1] })
  const withoutKey = cluster({ clusterId: 'b', ca: { ...CA, key: undefined }, peerUrls: [M2] })
  const notSuperseded = cluster({ clusterId: 'c', peerUrls: [M3] })
  const survey = { clusters: [withKey, withoutKey, notSuperseded], unverifiedUrls: [] }
  const classified = classifyOldMembers(survey, [withKey, withoutKey], [M1, M4])
  t.same(classified, { fenceableUrls: [M1], unfenceableUrls: [M2, M4] })
})
