import t from 'tap'
import { compareHashes } from '../../../src/etcd/consistency.ts'
import type { HashResponse } from '../../../src/etcd/probe/hash.ts'
import type { Member } from '../../../src/lib/etcd.ts'
import { voter } from '../../support/views.ts'

/** A member's state at each request. The last one stays. */
type States = ReadonlyArray<{ data?: string, revision?: bigint, compacted?: bigint } | 'silent'>

async function compare (states: readonly States[], voterCount = states.length): Promise<string> {
  const members = states.map((_, index) => voter(`m${index + 1}`))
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
  const comparison = await compareHashes(read, members, voterCount)
  return [comparison.kind, ...comparison.members.map(({ name }) => name).sort()].join(' ')
}

t.test('a member is named only if its hash differs twice from a majority\'s, at the same revision', async t => {
  const [good, bad] = [[{}], [{ data: 'bad' }]]
  const compacted = { revision: 30n, compacted: 20n }
  const idle = { compacted: 10n }
  const cases: Record<string, [readonly States[], string]> = {
    'all agree': [[good, good, good], 'same m1 m2 m3'],
    'one differs': [[good, good, bad], 'minority m3'],
    'the first differs': [[bad, good, good], 'minority m1'],
    'one has lost writes, and so has a lower revision': [[good, good, [{ data: 'bad', revision: 9n }]], 'minority m3'],
    'one lags': [[good, good, [{ revision: 5n }]], 'same m1 m2 m3'],
    'each lags more than the last': [[good, [{ revision: 7n }], [{ revision: 5n }]], 'same m1 m2 m3'],
    'one lags behind a compaction': [[[compacted], [compacted], good], 'same m1 m2'],
    'a compaction passes the revision': [[[{}, compacted], [compacted], [compacted]], 'same m1 m2 m3'],
    'one has compacted first': [[[{ compacted: 5n }], [{}, { compacted: 5n }], [{ compacted: 5n }]], 'same m1 m2 m3'],
    'all are compacted up to their revision': [[[idle], [idle], [idle]], 'same m1 m2 m3'],
    'likewise, and the first differs': [[[{ ...idle, data: 'bad' }], [idle], [idle]], 'minority m1'],
    'a write ends that': [[[idle, { ...idle, revision: 11n }], [{ ...idle, revision: 11n }]], 'same m1 m2'],
    'one differs only once': [[good, good, [{ data: 'bad' }, {}]], 'same m1 m2 m3'],
    'one differs once, and then is silent': [[good, good, [{ data: 'bad' }, 'silent']], 'same m1 m2'],
    'one is silent': [[['silent'], good, good], 'same m2 m3'],
    'one responds': [[['silent'], ['silent'], good], 'same'],
    'two differ, and the third is silent': [[good, bad, ['silent']], 'disputed m1 m2'],
    'all differ': [[good, bad, [{ data: 'worse' }]], 'disputed m1 m2 m3']
  }
  for (const [name, [states, expected]] of Object.entries(cases)) t.equal(await compare(states), expected, name)
  t.equal(await compare([good, good, bad], 5), 'disputed m1 m2 m3', 'two of five are no majority')
})
