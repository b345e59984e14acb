import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { encodeMessage } from '../../../../src/member/storage/messages.ts'
import { commitWholeLog, readLogEnd } from '../../../../src/member/storage/wal.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

type WalRecord = readonly [type: bigint, data: Buffer]

const EMPTY = Buffer.alloc(0)
const OWN_ID = 7n
const METADATA: WalRecord = [1n, encodeMessage('WalMetadata', { nodeId: OWN_ID, clusterId: 1n })]
const entry = (term: bigint, index: bigint): WalRecord =>
  [2n, encodeMessage('Entry', { type: 0, term, index, data: EMPTY })]
const removal = (index: bigint, nodeId: bigint): WalRecord =>
  [2n, encodeMessage('Entry', { type: 1, term: 2n, index, data: encodeMessage('ConfChange', { type: 1, nodeId }) })]
const state = (term: bigint, commit: bigint): WalRecord => [3n, encodeMessage('HardState', { term, commit })]
const snapshot = (term: bigint, index: bigint): WalRecord => [5n, encodeMessage('WalSnapshot', { term, index })]

function updateCrc (previous: number, bytes: Buffer): number {
  let crc = ~previous
  for (const byte of bytes) {
    crc ^= byte
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0)
  }
  return ~crc >>> 0
}

/** Writes a data directory with these segments, and appends `rest` to the last one. */
async function writeWal (t: Test, segments: readonly WalRecord[][], rest: Buffer): Promise<string> {
  const etcdDir = scratchDirectory(t)
  await mkdir(join(etcdDir, 'member', 'wal'), { recursive: true })
  let crc = 0
  for (const [sequence, records] of segments.entries()) {
    const frames: Buffer[] = []
    for (const [type, data] of [[4n, EMPTY] as const, METADATA, ...records]) {
      crc = updateCrc(crc, data)
      const record = encodeMessage('WalRecord', { type, crc, data })
      frames.push(Buffer.from([record.length, 0, 0, 0, 0, 0, 0, 0]), record)
    }
    if (sequence === segments.length - 1) frames.push(rest)
    await writeFile(join(etcdDir, 'member', 'wal', `${sequence}.wal`), Buffer.concat(frames))
  }
  return etcdDir
}

t.test('the whole log is committed, but no entry that was replaced', async t => {
  const start = [entry(2n, 1n), state(2n, 1n), entry(2n, 2n), entry(2n, 3n)]
  const cases: Record<string, [segments: WalRecord[][], term: bigint, index: bigint, uncommitted: bigint]> = {
    'uncommitted entries': [[start], 2n, 3n, 2n],
    'none': [[[...start, state(2n, 3n)]], 2n, 3n, 0n],
    'entries that a later leader has overwritten': [[[...start, entry(3n, 2n)]], 3n, 2n, 1n],
    'a local snapshot': [[[...start, snapshot(2n, 1n)]], 2n, 3n, 2n],
    'a snapshot from the leader': [[[...start, snapshot(2n, 9n), state(2n, 9n)]], 2n, 9n, 0n],
    'stale entries beyond such a snapshot': [[[...start, snapshot(3n, 2n), state(3n, 2n)]], 3n, 2n, 0n],
    'a new segment without an entry': [[start, [state(2n, 2n)]], 2n, 3n, 1n],
    'a new segment without a state': [[start, [entry(2n, 4n)]], 2n, 4n, 3n]
  }
  const preallocated = Buffer.alloc(1_024)
  const tornWrite = Buffer.from([200, 0, 0, 0, 0, 0, 0, 0, 8, 2])
  for (const [name, [segments, term, index, uncommitted]] of Object.entries(cases)) {
    for (const rest of [preallocated, tornWrite]) {
      const etcdDir = await writeWal(t, segments, rest)
      t.strictSame(await readLogEnd(etcdDir), { term, index, uncommitted }, name)
      t.equal(await commitWholeLog(etcdDir), uncommitted > 0n, name)
      t.strictSame(await readLogEnd(etcdDir), { term, index, uncommitted: 0n }, name)
    }
  }
})

t.test('the new state has the term of the last entry, unless the member has seen a later one', async t => {
  for (const [stateTerm, expected] of [[2n, 3n], [4n, 4n]] as const) {
    const etcdDir = await writeWal(t, [[entry(2n, 1n), entry(3n, 2n), state(stateTerm, 1n)]], EMPTY)
    await commitWholeLog(etcdDir)
    const segment = await readFile(join(etcdDir, 'member', 'wal', '0.wal'))
    const [, committed] = state(expected, 2n)
    t.ok(segment.includes(committed), `after a state of term ${stateTerm}`)
  }
})

t.test('the log is committed up to the removal of the member itself', async t => {
  const start = [entry(2n, 1n), state(2n, 1n), entry(2n, 2n)]
  const cases: Record<string, [segments: WalRecord[][], uncommitted: bigint]> = {
    'at the end': [[[...start, removal(3n, OWN_ID)]], 1n],
    'before other entries': [[[...start, removal(3n, OWN_ID), entry(2n, 4n), removal(5n, OWN_ID)]], 3n],
    'in an older segment': [[[...start, removal(3n, OWN_ID)], [state(2n, 1n), entry(2n, 4n)]], 2n],
    'unless a later leader has overwritten it': [[[...start, removal(3n, OWN_ID), entry(3n, 3n)]], 0n],
    'but beyond the removal of another': [[[...start, removal(3n, 8n)]], 0n]
  }
  for (const [name, [segments, uncommitted]] of Object.entries(cases)) {
    const etcdDir = await writeWal(t, segments, EMPTY)
    t.ok(await commitWholeLog(etcdDir), name)
    t.has(await readLogEnd(etcdDir), { uncommitted }, name)
    t.notOk(await commitWholeLog(etcdDir), name)
  }
})
