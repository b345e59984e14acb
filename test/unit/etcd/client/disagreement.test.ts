import t from 'tap'
import { findDisagreement, RESPONSE_TTL_MS } from '../../../../src/etcd/client/disagreement.ts'
import { memberId } from '../../../../src/lib/etcd.ts'

t.test('endpoints disagree if recent responses name different cluster IDs', async t => {
  const cases: Record<string, readonly [Array<[clusterId: number, ageMs: number]>, disagrees: boolean]> = {
    'no response': [[], false],
    'one response': [[[1, 0]], false],
    'one cluster': [[[1, 0], [1, 0], [1, 0]], false],
    'two clusters': [[[1, 0], [2, 0]], true],
    'a majority is not taken for the right side': [[[1, 0], [1, 0], [2, 0]], true],
    'one timeout hides nothing': [[[1, 0], [2, RESPONSE_TTL_MS]], true],
    'an endpoint that has been silent since a restore': [[[1, 0], [2, RESPONSE_TTL_MS + 1]], false]
  }
  for (const [name, [responses, disagrees]] of Object.entries(cases)) {
    const reports = responses.map(([id, ageMs]) => ({ url: 'url', clusterId: String(id), receivedAtMs: -ageMs }))
    t.equal(findDisagreement(reports, [], 0) !== undefined, disagrees, name)
  }
})

t.test('endpoints with one cluster ID disagree only if recent, confirmed lists differ', async t => {
  const cases: Record<string, readonly [lists: number[][], firstAgeMs: number, disagrees: boolean]> = {
    'one list': [[[1]], 0, false],
    'an election': [[[1, 2, 3], [3, 2, 1]], 0, false],
    'a reinstalled host that was never removed': [[[1], [1, 2, 3]], 0, true],
    'a reinstalled host': [[[1], [2, 3], [2, 3]], 0, true],
    'a reinstalled host that has admitted a member': [[[2, 3], [2, 3], [1, 4]], 0, true],
    'one timeout hides nothing': [[[1], [2, 3]], RESPONSE_TTL_MS, true],
    'a reinstalled host that has been stopped': [[[1], [2, 3]], RESPONSE_TTL_MS + 1, false]
  }
  for (const [name, [lists, firstAgeMs, disagrees]] of Object.entries(cases)) {
    const reports = lists.map((ids, index) => ({
      url: 'url', clusterId: '1', memberIds: ids.map(String).map(memberId), receivedAtMs: index === 0 ? -firstAgeMs : 0
    }))
    t.equal(findDisagreement(reports, reports, 0) !== undefined, disagrees, name)
  }
})
