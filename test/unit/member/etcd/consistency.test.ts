import assert from 'node:assert/strict'
import t from 'tap'
import type { MemberStatus } from '../../../../src/admission/rules/types.ts'
import { diagnoseDivergence } from '../../../../src/cli/doctor/consistency.ts'
import type { Member } from '../../../../src/lib/etcd.ts'
import { compareMembers } from '../../../../src/member/etcd/consistency.ts'
import type { HashResponse } from '../../../../src/member/etcd/hash.ts'
import { voter } from '../../../support/views.ts'

/** A member's state at each request. The last one stays. */
type States = ReadonlyArray<{ data?: string, revision?: bigint, compacted?: bigint } | 'silent'>

function status (revision: bigint, raftAppliedIndex: bigint, raftIndex = raftAppliedIndex): MemberStatus {
  return { revision, raftAppliedIndex, raftIndex, dbSizeBytes: 0, leader: undefined, errors: [] }
}

async function compare (states: readonly States[], statuses: readonly MemberStatus[] = []): Promise<string> {
  const members = states.map((_, index) => voter(`m${index + 1}`, { status: statuses[index] }))
  const remaining = new Map(members.map((member, index): [Member, States] => [member, states[index]!]))
  async function read (member: Member, requested: bigint | undefined): Promise<HashResponse> {
    const [state = 'silent', ...later] = remaining.get(member)!
    if (later.length > 0) remaining.set(member, later)
    if (state === 'silent') return { kind: 'unknown' }
    const { data = 'good', revision = 10n, compacted = -1n } = state
    const hashed = requested ?? revision
    if (hashed > revision) return { kind: 'behind' }
    if (hashed < compacted) return { kind: 'compacted' }
    // etcd has stored a hash from just before the compaction.
    if (requested === compacted) return { kind: 'hash', hash: 'good', currentRevision: revision, compactRevision: -1n }
    const hash = `${data} from ${compacted} to ${hashed}`
    return { kind: 'hash', hash, currentRevision: revision, compactRevision: compacted }
  }
  const comparison = await compareMembers(read, members)
  const format = (group: readonly Member[]): string => group.map(({ name }) => name).sort().join(' ')
  if (comparison.kind === 'same') return `same ${format(comparison.members)}`.trim()
  assert.equal(comparison.kind, 'diverged')
  return comparison.groups.map(format).sort().join(' / ')
}

t.test('members have diverged only if their hashes differ twice, at the same revision', async t => {
  const [good, bad] = [[{}], [{ data: 'bad' }]]
  const compacted = { revision: 30n, compacted: 20n }
  const idle = { compacted: 10n }
  const cases: Record<string, [readonly States[], string]> = {
    'all agree': [[good, good, good], 'same m1 m2 m3'],
    'one differs': [[good, good, bad], 'm1 m2 / m3'],
    'the first differs': [[bad, good, good], 'm1 / m2 m3'],
    'one has lost writes, and so has a lower revision': [[good, good, [{ data: 'bad', revision: 9n }]], 'm1 m2 / m3'],
    'one lags': [[good, good, [{ revision: 5n }]], 'same m1 m2 m3'],
    'each lags more than the last': [[good, [{ revision: 7n }], [{ revision: 5n }]], 'same m1 m2 m3'],
    'one lags behind a compaction': [[[compacted], [compacted], good], 'same m1 m2'],
    'a compaction passes the revision': [[[{}, compacted], [compacted], [compacted]], 'same m1 m2 m3'],
    'one has compacted first': [[[{ compacted: 5n }], [{}, { compacted: 5n }], [{ compacted: 5n }]], 'same m1 m2 m3'],
    'all are compacted up to their revision': [[[idle], [idle], [idle]], 'same m1 m2 m3'],
    'likewise, and the first differs': [[[{ ...idle, data: 'bad' }], [idle], [idle]], 'm1 / m2 m3'],
    'one never finishes a compaction': [[good, [{ compacted: 5n }], [{ compacted: 5n }]], 'same m2 m3'],
    'one stays ahead of two that are idle': [[[idle], [idle], [{ ...idle, revision: 11n }]], 'same m1 m2'],
    'a write ends that': [[[idle, { ...idle, revision: 11n }], [{ ...idle, revision: 11n }]], 'same m1 m2'],
    'one differs only once': [[good, good, [{ data: 'bad' }, {}]], 'same m1 m2 m3'],
    'one differs once, and then is silent': [[good, good, [{ data: 'bad' }, 'silent']], 'same m1 m2'],
    'one is silent': [[['silent'], good, good], 'same m2 m3'],
    'one responds': [[['silent'], ['silent'], good], 'same'],
    'two differ, and the third is silent': [[good, bad, ['silent']], 'm1 / m2'],
    'all differ': [[good, bad, [{ data: 'worse' }]], 'm1 / m2 / m3']
  }
  for (const [name, [states, expected]] of Object.entries(cases)) t.equal(await compare(states), expected, name)
})

t.test('a lower revision at the same applied index is divergence', async t => {
  const [good, short, idle] = [[{}], [{ revision: 9n }], [{ compacted: 10n }]]
  const [full, lost] = [status(10n, 20n), status(9n, 20n)]
  const cases: Record<string, [readonly States[], readonly MemberStatus[], string]> = {
    'one has lost its last write': [[good, good, short], [full, full, lost], 'm1 m2 / m3'],
    'and the others differ too': [[good, [{ data: 'bad' }], short], [full, full, lost], 'm1 / m2 / m3'],
    'a silent member is in no group': [[good, ['silent'], short], [full, full, lost], 'm1 / m3'],
    'one has no Status': [[good, short, good], [full, lost], 'm1 m3 / m2'],
    'two have': [[short, good, short], [lost, full, lost], 'm1 m3 / m2'],
    'the others have compacted since': [[idle, idle, short], [full, full, lost], 'm1 m2 / m3'],
    'it only lags': [[good, good, short], [full, full, status(9n, 19n, 20n)], 'same m1 m2 m3'],
    'another is just applying the write': [[good, short], [status(10n, 20n, 21n), lost], 'same m1 m2'],
    'it applied the write during its Status': [[good, good, good], [full, full, lost], 'same m1 m2 m3'],
    'it does not confirm its Status': [[good, good, ['silent']], [full, full, lost], 'same m1 m2']
  }
  for (const [name, [states, statuses, expected]] of Object.entries(cases)) {
    t.equal(await compare(states, statuses), expected, name)
  }
})

t.test('doctor says which members agree, and advises removing none', async t => {
  const { message, remediation } = diagnoseDivergence([[voter('m3'), voter('m2')], [voter('m1')]], true)
  t.match(message, /\[m1[^\]]*\] .* \[m2.*, m3.*\].* no proof/)
  t.match(remediation, /^Do not add or remove .*`lockkeeper backup --no-compare FILE`/)
})
