import { existsSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { NOOP_LOGGER } from '../../../src/admission/ports.ts'
import type { ClusterView, JoinRecord } from '../../../src/admission/rules/types.ts'
import { trackRoster } from '../../../src/server/roster.ts'
import { until } from '../../support/until.ts'
import { view, voter } from '../../support/views.ts'

const viewSource = (current: ClusterView | undefined): Parameters<typeof trackRoster>[1] =>
  ({ latest: () => current, recent: async () => current, onRefresh: () => undefined })

t.test('a restarted server knows the members and their secrets without quorum', async t => {
  const dataDir = t.testdir()
  const member = voter('m1')
  const record: JoinRecord =
    { memberId: member.id, node: 'm1', peerAddress: '', origin: 'request', addedAt: '', secretHash: 'ab' }
  t.equal(await (await trackRoster(dataDir, viewSource(undefined), NOOP_LOGGER))(), undefined)

  await trackRoster(dataDir, viewSource(view([member], { records: new Map([[member.id, record]]) })), NOOP_LOGGER)
  await until('the roster is saved', () => existsSync(join(dataDir, 'roster.json')))
  for (const current of [undefined, view([member], { stale: true })]) {
    const roster = await (await trackRoster(dataDir, viewSource(current), NOOP_LOGGER))()
    t.match(roster?.members, [{ id: member.id, peerUrls: member.peerUrls }])
    t.same(roster?.records.get(member.id), record)
  }
})
