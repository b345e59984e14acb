import { utimes } from 'node:fs/promises'
import { join } from 'node:path'
import { Writable } from 'node:stream'
import t from 'tap'
import { createProgressPrinter } from '../../../../src/cli/output/progress.ts'
import { readSnapshotProgress } from '../../../../src/member/etcd/snapshot-progress.ts'
import type { JoinEvent } from '../../../../src/member/events.ts'

function waiting (position: number): JoinEvent {
  const detail = 'JoinInProgress: b is joining'
  return { kind: 'waiting', reason: 'JoinInProgress', detail, position, estimatedWaitMs: 6_000 }
}

const EVENTS: readonly JoinEvent[] = [waiting(1), waiting(1), waiting(0), { kind: 'admitted', memberId: 'ab' }]

async function printEvents (terminal: Partial<NodeJS.WriteStream>, isJson = false, events = EVENTS): Promise<string> {
  let output = ''
  const stream = new Writable({
    write (chunk: Buffer, _encoding, done) {
      output += chunk.toString()
      done()
    }
  })
  const printer = await createProgressPrinter(Object.assign(stream, terminal) as NodeJS.WriteStream, isJson)
  for (const event of events) printer.onEvent(event)
  printer.close()
  return output
}

t.test('prints one line per change if lines cannot be rewritten', async t => {
  const expected = [
    'waiting (queue position 2, about 6 s): JoinInProgress: b is joining',
    'waiting (queue position 1, about 6 s): JoinInProgress: b is joining',
    'admitted as member ab',
    ''
  ].join('\n')
  t.equal(await printEvents({}), expected, 'pipe')
  t.equal(await printEvents({ isTTY: true, columns: 0 }), expected, 'terminal without a size')
})

t.test('updates the queue position in place on a terminal', async t => {
  const output = await printEvents({ isTTY: true, columns: 80, rows: 24 })
  t.match(output, /position 2,[^\n]*\n\u001b\[[^\n]*position 1,/)
  t.match(output, /admitted as member ab\n/)
})

t.test('prints one JSON object per line, even on a terminal', async t => {
  const lines = (await printEvents({ isTTY: true, columns: 80 }, true)).trim().split('\n')
  t.same(lines.map(line => JSON.parse(line) as unknown), [EVENTS[0], EVENTS[2], EVENTS[3]])
})

t.test('shows a percentage only for a snapshot that is arriving and is within its expected size', async t => {
  const etcdDir = t.testdir({ member: { snap: { db: 'unrelated', tmp123: 'x'.repeat(999) } } })
  const print = async (totalBytes?: number): Promise<string> =>
    printEvents({}, false, [(await readSnapshotProgress(etcdDir, totalBytes))!])
  t.equal(await print(1_000), 'receiving a snapshot: 999 B of about 1 kB (99%)\n')
  t.match(await print(999), '(100%)')
  for (const totalBytes of [998, 0, undefined]) t.equal(await print(totalBytes), 'receiving a snapshot: 999 B\n')
  await utimes(join(etcdDir, 'member', 'snap', 'tmp123'), 0, 0)
  t.equal(await readSnapshotProgress(etcdDir, 1_000), undefined, 'left behind by a crash')
  t.equal(await readSnapshotProgress(join(etcdDir, 'missing'), 1_000), undefined)
})

t.test('tells a restarted voter from a new one', async t => {
  const voter = { kind: 'voter', node: 'm2', clusterId: 'a', members: 2, clientUrl: 'http://m2:2379' } as const
  t.match(await printEvents({}, false, [{ ...voter, isRestart: false }]), /^m2 is now a voter/)
  t.match(await printEvents({}, false, [{ ...voter, isRestart: true }]), /^m2 has restarted as a voter/)
})
