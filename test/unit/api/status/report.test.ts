import t from 'tap'
import type { JoinRecord, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { createAdoptedRecord } from '../../../../src/admission/state/records.ts'
import { reportJoins } from '../../../../src/api/status/report.ts'
import { learner, records, unstarted, view, voter } from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')

/** Returns the names in the history, where m2 has joined, and m1 has the record that a rotation of the CAs writes. */
function listJoins (members: readonly ObservedMember[], fields: Partial<JoinRecord> = {}): string[] {
  const m1Record = { ...createAdoptedRecord(m1, ''), secretHash: 's', ...fields }
  return reportJoins(view(members, { records: records({ m2: { promotedAt: '' }, m1: m1Record }) })).joins
    .map(({ node }) => node)
}

t.test('the history omits a record that only holds a voter\'s secret, also after the voter has left', async t => {
  t.same(listJoins([m1, m2]), ['m2'])
  t.same(listJoins([m2]), ['m2'])
})

t.test('the history has a member that was added externally while it is pending', async t => {
  for (const pending of [unstarted('m1'), learner('m1')]) t.same(listJoins([pending, m2]), ['m1', 'm2'])
})

t.test('the history has every member whose admission, start, promotion, eviction or cleanup was recorded', async t => {
  const cases: ReadonlyArray<Partial<JoinRecord>> = [
    { origin: 'request' }, { startedAt: '' }, { promotedAt: '' }, { evictingAt: '' }, { evictedAt: '' },
    { promotedAt: '', removedAt: '' }
  ]
  for (const fields of cases) t.same(listJoins([m2], fields), ['m1', 'm2'], Object.keys(fields).join())
})
