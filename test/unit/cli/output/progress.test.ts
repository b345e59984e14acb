import t from 'tap'
import { PassThrough } from 'node:stream'
import { showProgress } from '../../../../src/cli/output/progress.ts'
import type { JoinEvent } from '../../../../src/member/events.ts'

const waiting = (position: number): JoinEvent => ({
  kind: 'waiting',
  detail: 'JoinInProgress: b is joining',
  position,
  estimatedWaitMs: 6_000
})
const steps: readonly JoinEvent[] = [waiting(1), waiting(1), waiting(0), { kind: 'admitted', memberId: 'ab' }]

function show (terminal: object, isJson = false): string {
  const stream = Object.assign(new PassThrough(), terminal)
  const progress = showProgress(stream as unknown as NodeJS.WriteStream, isJson)
  for (const step of steps) progress.tell(step)
  progress.end()
  const read = (): Buffer | null => stream.read() as Buffer | null
  let text = ''
  for (let chunk = read(); chunk !== null; chunk = read()) text += chunk.toString()
  return text
}

t.test('off a terminal, and on one without a size, each step is a line, told once', async t => {
  const lines = [
    'waiting (place 2 in the line, about 6 s): JoinInProgress: b is joining',
    'waiting (place 1 in the line, about 6 s): JoinInProgress: b is joining',
    'let in as member ab',
    ''
  ].join('\n')
  t.equal(show({}), lines)
  t.equal(show({ isTTY: true, columns: 0 }), lines)
})

t.test('on a terminal a place in the line is rewritten, and what was reached stays', async t => {
  const written = show({ isTTY: true, columns: 80, rows: 24 })
  t.match(written, /place 2 [^\n]*\n\u001b\[[^\n]*place 1 /)
  t.match(written, /let in as member ab\n/)
})

t.test('programs get an object a line', async t => {
  const lines = show({ isTTY: true, columns: 80 }, true).trim().split('\n')
  t.same(lines.map(line => JSON.parse(line) as unknown), [steps[0], steps[2], steps[3]])
})
