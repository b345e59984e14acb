import t from 'tap'
import {
  addRecord, assessExpiry, isSelected, listCurrent, MAX_CLIENT_RECORDS
} from '../../../../src/status/clients/rules.ts'
import { clientRecord, DAY_MS } from './fixtures.ts'

const app = clientRecord()
const renewed = clientRecord({ issuedAtMs: 200 * DAY_MS, expiresAtMs: 300 * DAY_MS })

t.test('the warning covers a tenth of the lifetime on each side of the expiry', async t => {
  const boundaries = [[290, 'valid', 'expiring'], [300, 'expiring', 'expired'], [310, 'expired', 'lapsed']] as const
  for (const [day, before, after] of boundaries) {
    t.equal(assessExpiry(renewed, day * DAY_MS - 1), before)
    t.equal(assessExpiry(renewed, day * DAY_MS), after)
  }
})

t.test('a list starts with the earliest expiry, and omits lapsed records', async t => {
  t.same(listCurrent([renewed, app], 105 * DAY_MS), [app, renewed])
  t.same(listCurrent([renewed, app], 110 * DAY_MS), [renewed])
})

t.test('a name selects its records on every host', async t => {
  t.ok(isSelected(app, { name: 'app' }))
  t.notOk(isSelected(app, { name: 'ap' }))
})

t.test('only a renewal in the same place replaces a record, even one that looks lapsed', async t => {
  t.same(addRecord([app], renewed), [renewed])
  for (const difference of [{ name: 'other' }, { host: 'm2' }, { directory: '/other' }]) {
    const other = { ...renewed, ...difference }
    t.same(addRecord([app], other), [app, other])
  }
})

t.test('a full list takes renewals, and gives up only a lapsed record', async t => {
  const others = Array.from({ length: MAX_CLIENT_RECORDS - 1 }, (_, index) => ({ ...renewed, name: `c${index}` }))
  const added = { ...renewed, name: 'new' }
  t.same(addRecord([renewed, ...others], renewed), [...others, renewed])
  t.equal(addRecord([...others, renewed], added), undefined)
  t.same(addRecord([...others, app], added), [...others, added])
})
