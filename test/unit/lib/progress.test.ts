import t from 'tap'
import { reportPercent } from '../../../src/lib/progress.ts'

t.test('reports each further tenth, at most once a second', async t => {
  const messages: string[] = []
  let nowMs = 0
  const progress = reportPercent(message => messages.push(message), () => nowMs)
  for (const [atMs, bytes] of [[1_000, 50], [1_001, 250], [1_500, 350], [3_000, 450], [5_000, 460]] as const) {
    nowMs = atMs
    progress('saving', bytes, 1_000)
  }
  progress('verifying', 400, 1_000)
  t.same(messages, ['saving: 20% of 1 kB', 'saving: 40% of 1 kB', 'verifying: 40% of 1 kB'])
})
