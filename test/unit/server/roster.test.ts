import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { NOOP_LOGGER } from '../../../src/admission/ports.ts'
import type { ClusterView, JoinRecord } from '../../../src/admission/rules/types.ts'
import { compareClusters, identifyCluster } from '../../../src/etcd/cluster-identity.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { readRosterIdentity, trackRoster } from '../../../src/server/roster.ts'
import { scratchDirectory } from '../../support/scratch.ts'
import { until } from '../../support/until.ts'
import { view, voter } from '../../support/views.ts'

const viewSource = (current: ClusterView | undefined): Parameters<typeof trackRoster>[1] =>
  ({ latest: () => current, recent: async () => current, onRefresh: () => undefined })

t.test('a restarted server knows the members and their secrets without quorum', async t => {
  const dataDir = scratchDirectory(t)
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

t.test('a server does not sign for the members of a cluster that it served with another CA', async t => {
  const dataDir = scratchDirectory(t)
  const [former, present] = [await createCa('etcd-ca'), await createCa('etcd-ca')]
  await trackRoster(dataDir, viewSource(view([voter('m1')])), NOOP_LOGGER, former.cert)
  await until('the roster is saved', () => existsSync(join(dataDir, 'roster.json')))
  t.ok(await (await trackRoster(dataDir, viewSource(undefined), NOOP_LOGGER, former.cert))())
  t.equal(await (await trackRoster(dataDir, viewSource(undefined), NOOP_LOGGER, present.cert))(), undefined)
})

t.test('a roster identifies its cluster by any one member, and a missing roster identifies none', async t => {
  const dataDir = scratchDirectory(t)
  const [first, second, third] = [voter('m1'), voter('m2'), voter('m3')]
  const compare = async (...members: Array<typeof first>): Promise<string> =>
    compareClusters(await readRosterIdentity(dataDir), identifyCluster(view(members)))
  t.equal(await compare(first), 'unknown')
  await trackRoster(dataDir, viewSource(view([first, second])), NOOP_LOGGER)
  await until('the roster is saved', () => existsSync(join(dataDir, 'roster.json')))
  t.equal(await compare(second, third), 'same')
  t.equal(await compare(third), 'unlisted')
})

t.test('a member keeps its secret if a client deletes its record while the server is down', async t => {
  const dataDir = scratchDirectory(t)
  const member = voter('m1')
  const record: JoinRecord =
    { memberId: member.id, node: 'm1', peerAddress: '', origin: 'request', addedAt: '', secretHash: 'ab' }
  await trackRoster(dataDir, viewSource(view([member], { records: new Map([[member.id, record]]) })), NOOP_LOGGER)
  await until('the roster is saved', () => existsSync(join(dataDir, 'roster.json')))
  const readRoster = await trackRoster(dataDir, viewSource(view([member])), NOOP_LOGGER)
  t.same((await readRoster())?.records.get(member.id), record)
})

t.test('a failed write is repeated, although the roster has not changed', async t => {
  const dataDir = join(scratchDirectory(t), 'late')
  const events: unknown[] = []
  let refresh = (): void => undefined
  const views = { ...viewSource(view([voter('m1')])), onRefresh: (listener: () => void) => { refresh = listener } }
  await trackRoster(dataDir, views, { ...NOOP_LOGGER, warn: ({ event }) => { events.push(event) } })
  await until('the write fails', () => events.length > 0)
  mkdirSync(dataDir)
  refresh()
  await until('the roster is saved', () => existsSync(join(dataDir, 'roster.json')))
  t.same(events, ['roster-not-saved'])
})
