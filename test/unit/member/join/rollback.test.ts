import t from 'tap'
import { Commitment } from '../../../../src/member/join/rollback.ts'

t.test('a join is committed exactly if its member stays', async t => {
  const cases = {
    'an abort before the commitment': { abortsFirst: true, canRemove: true, stays: false },
    'a rollback that fails': { abortsFirst: true, canRemove: false, stays: true },
    'an abort after the commitment': { abortsFirst: false, canRemove: true, stays: true }
  }
  for (const [name, { abortsFirst, canRemove, stays }] of Object.entries(cases)) {
    const commitment = new Commitment({ isCommitted: false })
    if (abortsFirst) commitment.abort(async () => canRemove)
    const committed = commitment.commit()
    commitment.abort(async () => canRemove)
    t.equal(await committed, stays, name)
    t.equal(await commitment.wasRolledBack(), !stays, name)
  }
})

t.test('a member that has joined earlier is never rolled back', async t => {
  const commitment = new Commitment({ isCommitted: true })
  commitment.abort(async () => t.fail('it was rolled back'))
  t.notOk(await commitment.wasRolledBack())
})
