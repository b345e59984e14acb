import t from 'tap'
import type { JoinRecord } from '../../../src/admission/rules/types.ts'
import { recoverRecord } from '../../../src/server/record-repair.ts'
import { voter } from '../../support/views.ts'

const ADOPTED: JoinRecord = { memberId: voter('m1').id, node: '', peerAddress: 'url', origin: 'adopted', addedAt: '2' }
const COPY: JoinRecord =
  { ...ADOPTED, node: 'm1', origin: 'request', addedAt: '1', tokenId: 'abcdef', secretHash: 'ab' }

type Known = JoinRecord | undefined

const CASES: ReadonlyArray<readonly [name: string, stored: Known, copy: Known, expected: Known]> = [
  ['deleted', undefined, COPY, COPY],
  ['begun again without an owner', { ...ADOPTED, promotedAt: '3' }, COPY, { ...COPY, promotedAt: '3' }],
  ['intact', COPY, COPY, undefined],
  ['claimed with another secret', { ...ADOPTED, secretHash: 'cd' }, COPY, undefined],
  ['stripped of its secret by a server', { ...COPY, secretHash: undefined }, COPY, undefined],
  ['without a secret to recover', undefined, ADOPTED, undefined],
  ['without a copy', undefined, undefined, undefined]
]

t.test('a join record is recovered only if it has lost its owner', async t => {
  for (const [name, stored, copy, expected] of CASES) t.strictSame(recoverRecord(stored, copy), expected, name)
})
