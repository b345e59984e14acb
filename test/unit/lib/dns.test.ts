import t from 'tap'
import { EventEmitter, once } from 'node:events'

t.test('serializes slow lookups, and caches responses that arrive after the timeout', async t => {
  const lookups: string[] = []
  const responses = new EventEmitter()
  const { resolveHost } = await t.mockImport<typeof import('../../../src/lib/dns.ts')>('../../../src/lib/dns.ts', {
    'node:dns/promises': {
      async lookup (host: string) {
        lookups.push(host)
        const [address] = await once(responses, host) as [string]
        return [{ address }]
      }
    }
  })
  const keepAlive = setInterval(() => undefined, 1_000)
  t.teardown(() => { clearInterval(keepAlive) })
  t.same(await Promise.all(['a.example', 'b.example', 'c.example'].map(resolveHost)), [[], [], []])
  t.same(lookups, ['a.example'])

  responses.emit('a.example', '10.0.0.1')
  t.same(await resolveHost('a.example'), ['10.0.0.1'])
  const pending = resolveHost('b.example')
  responses.emit('b.example', '10.0.0.2')
  t.same(await pending, ['10.0.0.2'])
  t.same(lookups, ['a.example', 'b.example', 'c.example'])

  const abandoned = resolveHost('d.example')
  const now = performance.now.bind(performance)
  t.intercept(performance, 'now', { value: () => now() + 60_000 })
  responses.emit('c.example', '10.0.0.3')
  t.same([await abandoned, lookups.length], [[], 3], 'skips a queued name that is no longer requested')
})
