import t from 'tap'
import { watchRenewals } from '../../../src/pki/renewal.ts'
import { createVirtualClock } from '../../support/virtual-clock.ts'

t.test('applies renewals, ignores partial writes, and logs a persistent error once', async t => {
  const clock = createVirtualClock()
  const log: string[] = []
  const applied: string[] = []
  const controller = new AbortController()
  const record = (fields: object, message: string): void => { log.push(message + JSON.stringify(fields)) }
  let onDisk: string | undefined = 'a'
  const watching = watchRenewals({
    description: 'the certificate',
    read: async () => { if (onDisk === undefined) throw new Error('key mismatch'); return onDisk },
    apply: value => { if (value === 'invalid') throw new Error('no certificate'); applied.push(value) }
  }, 'a', clock, { info: record, warn: record }, controller.signal)
  await clock.advance(60_000)
  t.same([applied, log], [[], []], 'nothing has changed')

  onDisk = undefined
  await clock.advance(30_000)
  onDisk = 'half of b'
  await clock.advance(2_000)
  onDisk = 'b'
  await clock.advance(30_000)
  t.same(applied, ['b'], 'does not apply a partially written file')
  t.match(log, [/certificate-reloaded/])

  onDisk = 'invalid'
  await clock.advance(60_000)
  t.match(log.slice(1), [/no certificate/])
  t.equal(log.length, 2, 'logs the error once')
  onDisk = 'c'
  await clock.advance(40_000)
  t.same(applied, ['b', 'c'])

  controller.abort()
  await watching
})
