import t from 'tap'
import { dial } from '../../../src/lib/dial.ts'
import { disableDns } from '../support/no-dns.ts'

t.test('tells a missing name from a lookup without an answer', async t => {
  for (const failure of ['not-found', 'failed', 'timeout'] as const) {
    await t.test(failure, async t => {
      disableDns(t, failure)
      t.has(await dial('https://m1:2380', 20), { port: 'unknown', lookupFailure: failure })
    })
  }
})

t.test('blames no lookup for a port that is closed', async t => {
  for (const host of ['localhost', '127.0.0.1']) {
    const { lookupFailure } = await dial(`https://${host}:1`, 60_000)
    t.equal(lookupFailure, undefined, host)
  }
})
