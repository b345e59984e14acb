/** Joins one member to a cluster that must send it a snapshot of 1 GB. */
import { randomBytes } from 'node:crypto'
import { startCluster } from '../../support/etcd.ts'
import { createRawClient } from '../../support/raw-client.ts'
import type { RawClient } from '../../support/raw-client.ts'
import { interleave, median, round, sum, toSecondsRange, withMethodName, withTeardown } from './benchmark.ts'
import type { Benchmark, Range } from './benchmark.ts'
import { bareLoop, joinCommand, timeJoins } from './joins.ts'
import type { JoinMethod, JoinRun } from './joins.ts'

/** etcd retains 5,000 log entries after a snapshot. With fewer writes, it would replay its log to the new member. */
const KEY_COUNT = 10_000
const VALUE_BYTES = 100_000
const CONCURRENT_WRITES = 10
const METHODS = { 'bare etcd loop': bareLoop, 'lockkeeper join': joinCommand }

type LargeDatabaseRow = Record<'method', string> &
  Record<'databaseMb' | 'failedRequests', number> & Record<'promotedSeconds' | 'servingSeconds', Range>

export const largeDatabase: Benchmark<LargeDatabaseRow> = {
  title: 'One join with a 1 GB database',
  columns: {
    method: 'Method',
    databaseMb: 'Database (MB)',
    promotedSeconds: 'Promoted (s)',
    servingSeconds: 'Serving (s)',
    failedRequests: 'Failed requests'
  },
  async run ({ runs }) {
    const measured = await interleave(runs, Object.entries(METHODS), async ([name, method]) =>
      withMethodName(name, async () => joinLargeCluster(method)))
    return measured.map(([[method], results]) => ({
      method,
      databaseMb: round(median(results.map(result => result.databaseBytes)) / 1e6),
      promotedSeconds: toSecondsRange(results.map(({ joins }) => joins[0]!.promotedMs)),
      servingSeconds: toSecondsRange(results.map(result => result.totalMs)),
      failedRequests: sum(results.map(result => result.failedRequests))
    }))
  }
}

async function joinLargeCluster (method: JoinMethod): Promise<JoinRun & { readonly databaseBytes: number }> {
  return withTeardown(async scope => {
    const { first } = await startCluster(scope, { extraArgs: ['--snapshot-count=1000'] })
    const client = createRawClient(scope, first.clientUrl)
    await fill(client)
    const { dbSize } = await client.client.maintenance.status()
    const run = await timeJoins(scope, first, await method(scope, first), 1)
    if (!/sen[dt].* snapshot/.test(first.log())) throw new Error('etcd did not send a snapshot')
    return { ...run, databaseBytes: Number(dbSize) }
  })
}

async function fill ({ client }: RawClient): Promise<void> {
  const value = randomBytes(VALUE_BYTES)
  let written = 0
  await Promise.all(Array.from({ length: CONCURRENT_WRITES }, async () => {
    while (written < KEY_COUNT) await client.put(`bench/${written++}`).value(value)
  }))
}
