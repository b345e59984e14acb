import t from 'tap'
import { chooseProbeTimeoutMs } from '../../../../src/admission/rules/timing.ts'

t.test('a probe may take half of the election timeout, within bounds', async t => {
  const cases = [
    [undefined, 700], ['1000', 700], ['2500', 1_250], ['10000', 1_500], ['-1', 700], ['soon', 700], ['Infinity', 1_500]
  ] as const
  for (const [electionTimeout, expectedMs] of cases) t.equal(chooseProbeTimeoutMs(electionTimeout), expectedMs)
  t.equal(chooseProbeTimeoutMs(['2500']), 700, 'only a string is a flag value')
})
