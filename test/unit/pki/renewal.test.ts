import t from 'tap'
import { watchRenewals } from '../../../src/pki/renewal.ts'
import { createVirtualClock } from '../../support/virtual-clock.ts'

t.test('what is renewed is taken over; halves on the way there are no trouble, what stays wrong is', async t => {
  const clock = createVirtualClock()
  const log: string[] = []
  const taken: string[] = []
  const over = new AbortController()
  const note = (fields: object, message: string): void => { log.push(message + JSON.stringify(fields)) }
  let onDisk: string | undefined = 'a'
  const following = watchRenewals({
    description: 'the certificate',
    read: async () => { if (onDisk === undefined) throw new Error('the key is not the certificate\'s'); return onDisk },
    apply: found => { if (found === 'useless') throw new Error('no certificate'); taken.push(found) }
  }, 'a', clock, { info: note, warn: note }, over.signal)
  await clock.advance(60_000)
  t.same([taken, log], [[], []], 'nothing has changed')

  onDisk = undefined
  await clock.advance(30_000)
  onDisk = 'half of b'
  await clock.advance(2_000)
  onDisk = 'b'
  await clock.advance(30_000)
  t.same(taken, ['b'], 'half a file may pass for a whole one')
  t.match(log, [/has been renewed/])

  onDisk = 'useless'
  await clock.advance(60_000)
  t.match(log.slice(1), [/cannot be renewed.*no certificate/])
  t.equal(log.length, 2, 'told once')
  onDisk = 'c'
  await clock.advance(40_000)
  t.same(taken, ['b', 'c'])

  over.abort()
  await following
})
