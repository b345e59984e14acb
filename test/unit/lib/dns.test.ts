import t from 'tap'
import { EventEmitter, once } from 'node:events'

t.test('a name that nobody answers for leaves lookups to others, and a late answer is not lost', async t => {
  const asked: string[] = []
  const answers = new EventEmitter()
  const { resolveHost: addressesOf } = await t.mockImport<typeof import('../../../src/lib/dns.ts')>('../../../src/lib/dns.ts', {
    'node:dns/promises': {
      async lookup (host: string) {
        asked.push(host)
        const [address] = await once(answers, host) as [string]
        return [{ address }]
      }
    }
  })
  const holdOpen = setInterval(() => undefined, 1_000)
  t.teardown(() => { clearInterval(holdOpen) })
  t.same(await Promise.all(['a.example', 'b.example', 'c.example'].map(addressesOf)), [[], [], []])
  t.same(asked, ['a.example'])

  answers.emit('a.example', '10.0.0.1')
  t.same(await addressesOf('a.example'), ['10.0.0.1'])
  const found = addressesOf('b.example')
  answers.emit('b.example', '10.0.0.2')
  t.same(await found, ['10.0.0.2'])
  t.same(asked, ['a.example', 'b.example', 'c.example'])

  const [later] = [addressesOf('d.example')]
  const now = performance.now.bind(performance)
  t.intercept(performance, 'now', { value: () => now() + 60_000 })
  answers.emit('c.example', '10.0.0.3')
  t.same([await later, asked.length], [[], 3], 'who gave up long ago keeps nobody else waiting')
})
