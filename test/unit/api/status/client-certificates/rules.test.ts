import t from 'tap'
import {
  addRecord, assessExpiry, isSelected, MAX_CLIENT_RECORDS, sortByExpiry
} from '../../../../../src/api/status/client-certificates/rules.ts'
import { clientRecord, DAY_MS } from './fixtures.ts'

const app = clientRecord()
const renewed = clientRecord({ issuedAtMs: 200 * DAY_MS, expiresAtMs: 300 * DAY_MS })

t.test('the warning begins in the final tenth of the lifetime, and never ends', async t => {
  const boundaries = [[290, 'valid', 'expiring'], [300, 'expiring', 'expired'], [9_999, 'expired', 'expired']] as const
  for (const [day, before, after] of boundaries) {
    t.equal(assessExpiry(renewed, day * DAY_MS - 1), before)
    t.equal(assessExpiry(renewed, day * DAY_MS), after)
  }
})

t.test('a list starts with the earliest expiry', async t => {
  t.same(sortByExpiry([renewed, app]), [app, renewed])
})

t.test('a name selects its records on every host', async t => {
  t.ok(isSelected(app, { name: 'app' }))
  t.notOk(isSelected(app, { name: 'ap' }))
})

t.test('only a renewal in the same place replaces a record, even one that has expired', async t => {
  t.same(addRecord([app], renewed), [renewed])
  for (const difference of [{ name: 'other' }, { host: 'm2' }, { directory: '/other' }]) {
    const other = { ...renewed, ...difference }
    t.same(addRecord([app], other), [app, other])
  }
})

t.test('a full list takes renewals, and gives up only the record that expired first', async t => {
  const others = Array.from({ length: MAX_CLIENT_RECORDS - 1 }, (_, index) => ({ ...renewed, name: `c${index}` }))
  const added = { ...renewed, name: 'new' }
  t.same(addRecord([renewed, ...others], renewed), [...others, renewed])
  t.equal(addRecord([...others, renewed], added), undefined)
  t.same(addRecord([...others, app], added), [...others, added])
  const kept = [{ ...app, name: 'later', expiresAtMs: 150 * DAY_MS }, ...others.slice(1)]
  t.same(addRecord([...kept, app], added), [...kept, added])
})
