import t from 'tap'
import type { RestoreFacts } from '../../../src/restore/rules.ts'
import { describeViewerOutcome, divideViewerTokens, keepsViewerTokens } from '../../../src/restore/viewer-tokens.ts'
import type { ViewerChoices } from '../../../src/restore/viewer-tokens.ts'
import { replaced } from '../member/notices.ts'
import { cluster, FACTS, M1, M2, responding } from './facts.ts'

const FORCED = { isForced: true }

/** Returns the facts if this host and one other respond with these revisions. */
function survivors (own: bigint | undefined, other: bigint | undefined): Partial<RestoreFacts> {
  const running = [responding(M1, { revision: own }), responding(M2, { revision: other })]
  return { clusters: [cluster({ running })] }
}

t.test('viewer tokens are kept only if nothing shows that one may have been revoked or retired', async t => {
  const cases: Record<string, [Partial<RestoreFacts>, Partial<ViewerChoices>, boolean]> = {
    'a survivor': [{}, {}, true],
    'a sole survivor with --force': [{}, FORCED, true],
    'the newest survivor with --force': [survivors(2n, 2n), FORCED, true],
    'a survivor that the restore compares later': [survivors(undefined, 2n), {}, true],
    'a survivor whose predecessor is down': [{ clusters: [cluster(), cluster({ clusterId: '9' })] }, {}, true],
    'an outdated survivor with --force': [survivors(1n, 2n), FORCED, false],
    'a stopped survivor with --force': [survivors(undefined, 2n), FORCED, false],
    'another survivor of unknown revision': [survivors(2n, undefined), FORCED, false],
    'a backup': [{ source: { ...FACTS.source, format: 'archive' } }, {}, false],
    'a copy, or the data of another etcd': [{ source: { ...FACTS.source, clusterId: undefined } }, {}, false],
    'new CAs': [{}, { caChange: 'replaced' }, false],
    'a rotation': [{}, { caChange: 'rotated' }, false],
    'a rotation that only others have started':
      [{}, { rotationFacts: { unrotatedClients: undefined, unfenceableIds: ['2'] } }, false],
    'a member that has left': [{ hasLeft: true }, {}, false],
    'a clone': [{ original: { url: M2, isResponding: false } }, {}, false],
    'a fenced member': [{ clusters: [cluster({ notice: replaced('a', 'b', 1) })] }, FORCED, false],
    'another cluster that serves':
      [{ clusters: [cluster(), cluster({ clusterId: 'b', quorum: 'present' })] }, FORCED, false]
  }
  const defaults = { caChange: 'none', isForced: false, rotationFacts: undefined } as const
  for (const [name, [facts, choices, expected]] of Object.entries(cases)) {
    t.equal(keepsViewerTokens({ ...FACTS, ...facts }, { ...defaults, ...choices }), expected, name)
  }
})

t.test('the last message names the viewer tokens that work, and those that do not', async t => {
  const describe = (namedIds: string[], areAllKept: boolean): string[] =>
    describeViewerOutcome(divideViewerTokens(['abc123', 'def456'], namedIds, areAllKept))
  t.match(describe([], true), { length: 1, 0: /still work: abc123, def456\./ })
  t.match(describe([], false), { length: 1, 0: /\(abc123, def456\) no longer work/ })
  t.match(describe(['abc123'], false), [/still work: abc123\./, /other viewer tokens \(def456\) no longer work/])
  t.same(describeViewerOutcome(divideViewerTokens([], [], true)), [], 'a survivor without any')
  t.match(describeViewerOutcome(undefined), [/^The viewer tokens no longer work/], 'the record of an older version')
})
