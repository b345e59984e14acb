import t from 'tap'
import {
  describeViewerOutcome, describeViewerPlan, divideViewerTokens
} from '../../../../src/cluster/restore/viewer-tokens.ts'

t.test('the plan offers --keep-token only where that is accepted', async t => {
  const outcome = divideViewerTokens(['abc123'], [])
  t.match(describeViewerPlan(outcome, [], 'none'), /abc123.*--keep-token/)
  t.notMatch(describeViewerPlan(outcome, [], 'rotated'), '--keep-token')
})

t.test('the last message names the viewer tokens that work, and those that do not', async t => {
  const describe = (namedIds: string[]): string[] =>
    describeViewerOutcome(divideViewerTokens(['abc123', 'def456'], namedIds))
  t.match(describe([]), { length: 1, 0: /\(abc123, def456\) no longer work/ })
  t.match(describe(['abc123']), [/still work: abc123\./, /other viewer tokens \(def456\) no longer work/])
  t.match(describeViewerOutcome(undefined), [/^The viewer tokens no longer work/], 'the record of an older version')
})
