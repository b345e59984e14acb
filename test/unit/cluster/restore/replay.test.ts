import t from 'tap'
import { listAppliedData, matchHashes } from '../../../../src/cluster/restore/replay.ts'
import type { HashResponse } from '../../../../src/member/etcd/hash.ts'

const MEMBER = { url: 'https://other:2380', revision: 9n, compactRevision: 3n, hash: '1', isLeaderless: true }
const OWN = { kind: 'hash', hash: '1', currentRevision: 12n, compactRevision: 3n } as const

t.test('a different hash is excused only by a later compaction of the copy', async t => {
  const [survivor] = listAppliedData([MEMBER])
  const cases: Record<string, [HashResponse, string]> = {
    'the same writes': [OWN, 'same'],
    'other writes': [{ ...OWN, hash: '2' }, 'unmatched'],
    'fewer writes': [{ kind: 'behind' }, 'unmatched'],
    'no response': [{ kind: 'unknown' }, 'unmatched'],
    'a later compaction': [{ ...OWN, hash: '2', compactRevision: 5n }, 'incomparable'],
    'an earlier one': [{ ...OWN, hash: '2', compactRevision: -1n }, 'unmatched'],
    'one beyond the revision of the survivor': [{ kind: 'compacted' }, 'incomparable']
  }
  for (const [name, [own, match]] of Object.entries(cases)) t.equal(matchHashes(own, survivor!), match, name)
  t.equal(matchHashes(OWN, { url: MEMBER.url, revision: '9', hash: undefined }), 'unmatched', 'it has no hash')
})
