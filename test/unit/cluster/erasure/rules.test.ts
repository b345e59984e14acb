import t from 'tap'
import type { KeyStatement } from '../../../../src/cluster/erasure/key-proof.ts'
import { decideErase, isErasableCopy } from '../../../../src/cluster/erasure/rules.ts'
import type { EraseFacts } from '../../../../src/cluster/erasure/rules.ts'

const LEFT = { phase: 'left', memberId: '1', clusterId: 'a', standalone: true } as const
const STATEMENT: KeyStatement = { clusterId: 'a', holderId: '2', memberIds: ['2', '3'] }

t.test('a host erases its keys only if it has left, and they are not the last copy', async t => {
  const joined = { ...LEFT, phase: 'joined' } as const
  const cases: Record<string, [Partial<EraseFacts>, string]> = {
    'another voter has the keys': [{}, 'erase'],
    'it was removed while it was down': [{ member: joined }, 'erase'],
    'it has no CA keys': [{ hasCaKeys: false, statement: undefined }, 'erase'],
    'no node responds': [{ statement: undefined }, 'last-copy'],
    'its own server responds': [{ statement: { ...STATEMENT, holderId: '1' } }, 'last-copy'],
    'another cluster has the keys': [{ statement: { ...STATEMENT, clusterId: 'b' } }, 'last-copy'],
    'the cluster still lists it': [{ statement: { ...STATEMENT, memberIds: ['1', '2'] } }, 'member'],
    'silence is no removal': [{ member: joined, hasCaKeys: false, statement: undefined }, 'member'],
    'an attached cluster': [{ member: { ...LEFT, standalone: false } }, 'attached']
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    const decision = decideErase({ member: LEFT, hasCaKeys: true, statement: STATEMENT, ...facts })
    t.equal(decision.kind === 'erase' ? 'erase' : decision.reason, expected, name)
  }
})

t.test('a copy of a key is erased only if it cannot be the last one of a cluster', async t => {
  const facts = { proven: ['p'], retired: ['r'], issued: ['i'] }
  const cases: Record<string, [string | undefined, boolean]> = {
    'another voter has it': ['p', true],
    'a rotation has retired its CA': ['r', true],
    'it is for a member certificate of this cluster': ['i', true],
    'it is another cluster\'s': ['x', false],
    'it cannot be parsed': [undefined, false]
  }
  for (const [name, [key, expected]] of Object.entries(cases)) t.equal(isErasableCopy(key, facts), expected, name)
})
