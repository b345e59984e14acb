import t from 'tap'
import { systemClock } from '../../../src/lib/clock.ts'
import { createMemo } from '../../../src/lib/memo.ts'

t.test('a result is reused until it expires', async t => {
  let nowMs = 0
  const memo = createMemo<string>(100, { ...systemClock, now: () => nowMs })
  t.equal(memo(() => 'first'), 'first')
  nowMs = 99
  t.equal(memo(() => 'second'), 'first')
  nowMs = 100
  t.equal(memo(() => 'third'), 'third')
})

t.test('a result is reused only for an equal key', async t => {
  const memo = createMemo<string>(Infinity)
  t.equal(memo(() => 'first', ['a']), 'first')
  t.equal(memo(() => 'second', ['a']), 'first')
  t.equal(memo(() => 'third', ['b']), 'third')
})
