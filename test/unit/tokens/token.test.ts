import t from 'tap'
import { formatToken, hashSecret, generateToken, parseToken, randomText, secretMatches } from '../../../src/tokens/token.ts'

t.test('a new token reads back as itself', async t => {
  const parts = generateToken()
  t.match(formatToken(parts), /^[a-z0-9]{6}\.[a-z0-9]{16}$/)
  t.same(parseToken(formatToken(parts)), parts)
})

t.test('what has another form is no token', async t => {
  const others = [
    '',
    'abc',
    'abcdef',
    'abcdef.0123456789abcde',
    'abcdef.0123456789abcdef0',
    'ABCDEF.0123456789abcdef',
    'abcdef.0123456789abcdef\n',
    'abcdef:0123456789abcdef'
  ]
  for (const text of others) t.equal(parseToken(text), undefined, JSON.stringify(text))
})

t.test('bytes that would favour some letters are thrown away', async t => {
  const asked: number[] = []
  const bytes = [[255, 252, 251, 0], [35, 36]]
  const text = randomText(4, count => { asked.push(count); return Uint8Array.from(bytes[asked.length - 1] ?? []) })
  t.equal(text, 'z0z0', '252 and 255 are beyond the last multiple of 36; 251 is the last letter, 0 the first')
  t.same(asked, [4, 2], 'only what is missing is drawn again')
})

t.test('every letter comes up about equally often', async t => {
  const counts = new Map<string, number>()
  for (const letter of randomText(36_000)) counts.set(letter, (counts.get(letter) ?? 0) + 1)
  t.equal(counts.size, 36)
  // 1000 expected, standard deviation 31: six of them either way.
  for (const [letter, count] of counts) t.ok(count > 810 && count < 1190, `${letter}: ${count}`)
})

t.test('only the right secret matches a stored hash', async t => {
  const hash = hashSecret('0123456789abcdef')
  t.ok(secretMatches('0123456789abcdef', hash))
  t.notOk(secretMatches('0123456789abcdee', hash))
  t.notOk(secretMatches('0123456789abcdef', ''))
  t.notOk(secretMatches('0123456789abcdef', hash.slice(2)))
})
