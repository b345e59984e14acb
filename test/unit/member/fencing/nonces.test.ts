import t from 'tap'
import { Nonces } from '../../../../src/member/fencing/nonces.ts'
import { createVirtualClock } from '../../../support/virtual-clock.ts'

t.test('a flood of requests does not displace a nonce', async t => {
  const clock = createVirtualClock()
  const nonces = new Nonces(clock)
  const nonce = nonces.issue()
  for (let second = 1; second < 20; second++) {
    clock.freeze(1_000)
    nonces.issue()
  }
  t.ok(nonces.spend(nonce))
})

t.test('a nonce expires after twenty seconds', async t => {
  const clock = createVirtualClock()
  const nonces = new Nonces(clock)
  const nonce = nonces.issue()
  clock.freeze(20_000)
  t.notOk(nonces.spend(nonce))
})

t.test('only a valid nonce spends the others', async t => {
  const clock = createVirtualClock()
  const nonces = new Nonces(clock)
  const first = nonces.issue()
  clock.freeze(10_000)
  const second = nonces.issue()
  t.not(second, first)
  t.same(['guessed', second, second, first].map(nonce => nonces.spend(nonce)), [false, true, false, false])
})
