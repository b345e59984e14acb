import t from 'tap'
import {
  formatToken, generateToken, hashSecret, parseToken, randomText, secretMatches
} from '../../../../src/api/tokens/token.ts'

t.test('round-trips a generated token', async t => {
  const parts = generateToken()
  t.match(formatToken(parts), /^[a-z0-9]{6}\.[a-z0-9]{16}$/)
  t.same(parseToken(formatToken(parts)), parts)
})

t.test('rejects malformed tokens', async t => {
  const malformed = [
    '',
    'abc',
    'abcdef',
    'abcdef.0123456789abcde',
    'abcdef.0123456789abcdef0',
    'ABCDEF.0123456789abcdef',
    'abcdef.0123456789abcdef\n',
    'abcdef:0123456789abcdef'
  ]
  for (const text of malformed) t.equal(parseToken(text), undefined, JSON.stringify(text))
})

t.test('generates uniformly distributed characters', async t => {
  const counts = new Map<string, number>()
  for (const char of randomText(36_000)) counts.set(char, (counts.get(char) ?? 0) + 1)
  t.equal(counts.size, 36)
  // Allow six standard deviations (31 each) around the expected count of 1000.
  for (const [char, count] of counts) t.ok(count > 810 && count < 1190, `${char}: ${count}`)
})

t.test('matches only the correct secret against a stored hash', async t => {
  const hash = hashSecret('0123456789abcdef')
  t.ok(secretMatches('0123456789abcdef', hash))
  t.notOk(secretMatches('0123456789abcdee', hash))
  t.notOk(secretMatches('0123456789abcdef', ''))
  t.notOk(secretMatches('0123456789abcdef', hash.slice(2)))
})
