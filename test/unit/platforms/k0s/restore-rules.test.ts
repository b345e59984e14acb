import t from 'tap'
import type { RespondingMember } from '../../../../src/cluster/restore/survey.ts'
import { choosePhase, decideK0sRestore } from '../../../../src/platforms/k0s/restore-rules.ts'
import type { K0sRestoreFacts, RestorePhase, RestoreProgress } from '../../../../src/platforms/k0s/restore-rules.ts'

const [B, C, D, E] = ['https://b:2380', 'https://c:2380', 'https://d:2380', 'https://e:2380'] as const
const LOST: K0sRestoreFacts =
  { phase: 'stage', role: 'voter', voters: [[B], [C]], isServing: false, majorityUrls: [], survivors: [] }
const FIVE = { voters: [[B], [C], [D], [E]] }

const survivor = (url: string, revision?: bigint): RespondingMember => ({ url, revision, isLeaderless: false })

t.test('a controller is restored only if its cluster cannot have quorum', async t => {
  const cases: Record<string, [Partial<K0sRestoreFacts>, string]> = {
    'the others are lost': [{}, 'proceed'],
    'a second voter never started': [{ voters: [[B]] }, 'proceed'],
    'two of five are left': [{ ...FIVE, survivors: [survivor(B, 7n)], revision: 7n }, 'proceed'],
    'only a learner responds': [{ survivors: [survivor(D)] }, 'proceed'],
    'Kubernetes serves': [{ isServing: true }, 'ClusterHasQuorum'],
    'another controller was restored': [{ majorityUrls: [B] }, 'ClusterHasQuorum'],
    'a start would bring the quorum back': [{ survivors: [survivor(B)] }, 'ClusterHasQuorum'],
    'it is the only voter': [{ voters: [] }, 'ClusterHasQuorum'],
    'it was removed': [{ role: 'removed' }, 'MemberRemoved'],
    'it was joining': [{ role: 'learner' }, 'MemberNotFound'],
    'another survivor is ahead': [{ ...FIVE, survivors: [survivor(B, 8n)], revision: 7n }, 'NewerMemberExists'],
    'or may be, until the log is applied': [{ ...FIVE, survivors: [survivor(B, 8n)] }, 'proceed'],
    'another voter reports no revision': [{ ...FIVE, survivors: [survivor(B)], revision: 7n }, 'RevisionUnknown'],
    'a rerun finds its own cluster serving': [{ phase: 'start', isServing: true }, 'proceed'],
    'a rerun finds a minority': [{ phase: 'replace', survivors: [survivor(B)] }, 'proceed'],
    'a rerun finds that the majority is back': [{ phase: 'replace', majorityUrls: [B, C] }, 'ClusterHasQuorum']
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    const decision = decideK0sRestore({ ...LOST, ...facts }, 'all')
    t.equal(decision.kind === 'refuse' ? decision.code : decision.kind, expected, name)
  }
})

t.test('every silent voter must be declared lost', async t => {
  t.has(decideK0sRestore(LOST, []), { code: 'MembersSilent' })
  t.has(decideK0sRestore(LOST, [B]), { code: 'MembersSilent' })
  t.strictSame(decideK0sRestore(LOST, [B, C]), { kind: 'proceed', silentUrls: [B, C] })
  t.has(decideK0sRestore({ ...LOST, phase: 'replace' }, []), { kind: 'proceed' }, 'but only once')
})

t.test('a rerun uses the earlier copy only once the old data has been renamed', async t => {
  const tried = { hasRecord: true, hasCopy: true, hasDatabase: true, hasOtherVoters: true }
  const cases: Record<string, [Partial<RestoreProgress>, RestorePhase]> = {
    'the copy was not tried': [{ hasRecord: false }, 'stage'],
    'and the data is missing': [{ hasRecord: false, hasDatabase: false, hasOtherVoters: false }, 'stage'],
    'the old data is in place': [{}, 'stage'],
    'it was renamed': [{ hasDatabase: false, hasOtherVoters: false }, 'replace'],
    'the copy is in place': [{ hasCopy: false, hasOtherVoters: false }, 'start'],
    'others have joined since': [{ hasCopy: false }, 'stage'],
    'it was moved aside since': [{ hasCopy: false, hasDatabase: false, hasOtherVoters: false }, 'stage']
  }
  for (const [name, [progress, phase]] of Object.entries(cases)) {
    t.equal(choosePhase({ ...tried, ...progress }), phase, name)
  }
})
