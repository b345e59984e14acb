import t from 'tap'
import { diagnoseFencing } from '../../../../src/cli/doctor/fencing.ts'
import type { FencingSurvey } from '../../../../src/cli/doctor/fencing.ts'
import { replaced } from '../../member/notices.ts'

const notice = replaced('a', 'b', 100)
const fence = { notice, cause: 'notice' } as const
const HEALTHY: FencingSurvey = {
  etcdDir: '/data', fence: undefined, notices: [], servingIds: [], servedAtMs: 50, recordedTimesMs: [50], nowMs: 1_000
}

const CASES: Record<string, [Partial<FencingSurvey>, codes: string[]]> = {
  'a healthy member has no findings': [{}, []],
  'a member that was fenced in time has none': [{ fence, notices: [notice] }, []],
  'a member that had quorum again may have writes': [{ fence: { ...fence, hadQuorum: true } }, ['ServedAfterRestore']],
  'a notice whose successor is down is reported': [{ notices: [notice] }, ['NoticeIgnored']],
  'a refuted notice is not': [{ notices: [notice], servedAtMs: 101 }, []],
  'nor is one that is about to be obeyed': [{ notices: [notice], servingIds: ['b'] }, []],
  'a service record from the future is reported': [{ recordedTimesMs: [50, 4e12] }, ['TimeInFuture']],
  'so is a notice from the future': [{ notices: [replaced('a', 'b', 4e12)], servingIds: ['b'] }, ['TimeInFuture']]
}

for (const [name, [survey, codes]] of Object.entries(CASES)) {
  t.test(name, async t => {
    t.same(diagnoseFencing({ ...HEALTHY, ...survey }).map(({ code }) => code), codes)
  })
}
