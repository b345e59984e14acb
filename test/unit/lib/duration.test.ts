import t from 'tap'
import { parseDuration } from '../../../src/lib/duration.ts'

t.test('a day is 24 hours, and combines with the other units', async t => {
  t.strictSame(parseDuration('90d'), { ok: true, ms: 90 * 24 * 3_600_000 })
  t.strictSame(parseDuration('1d12h'), parseDuration('36h'))
})
