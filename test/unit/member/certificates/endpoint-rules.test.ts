import t from 'tap'
import { assessName } from '../../../../src/member/certificates/endpoint-rules.ts'
import type { NameObservation, NameVerdict } from '../../../../src/member/certificates/endpoint-rules.ts'

const has = { member: 'has', hasName: true, isAdvertised: false }
const lacks = { member: 'lacks', hasName: false, isAdvertised: false }
const silent = { member: 'silent', hasName: undefined, isAdvertised: false }

t.test('a name is refused only if every voter is seen to lack it', async t => {
  const cases: Array<[string, NameObservation[], NameVerdict]> = [
    ['a shared name', [has, has, has], { kind: 'valid' }],
    ['a shared name without quorum', [has, silent, silent], { kind: 'valid' }],
    ['one member\'s address', [{ ...has, isAdvertised: true }, has, lacks], { kind: 'valid' }],
    ['a name that has not reached all members', [has, lacks, silent], { kind: 'partial', lacking: ['lacks'] }],
    ['a misspelt name', [lacks, lacks, lacks], { kind: 'missing' }],
    ['a name that a silent member may have', [lacks, lacks, silent], { kind: 'unconfirmed' }],
    ['no member list', [], { kind: 'unconfirmed' }]
  ]
  for (const [name, voters, verdict] of cases) t.same(assessName(voters, false), verdict, name)
})

t.test('the address of a removed member does not prevent a renewal', async t => {
  t.same(assessName([lacks, lacks, lacks], true), { kind: 'obsolete' })
})
