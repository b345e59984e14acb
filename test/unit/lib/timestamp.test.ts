import t from 'tap'
import { parseTimestamp } from '../../../src/lib/timestamp.ts'

t.test('parses RFC 3339 and HTTP dates, and never returns NaN', async t => {
  t.equal(parseTimestamp('1970-01-01T00:00:01Z'), 1_000)
  t.equal(parseTimestamp('Thu, 01 Jan 1970 00:00:00 GMT'), 0)
  for (const text of [undefined, '', 'soon']) t.equal(parseTimestamp(text), undefined)
})
