/** Joins one member to a cluster that must send it a snapshot of 1 GB. */
import { randomBytes } from 'node:crypto'
import { startCluster } from '../support/etcd.ts'
import { createRawClient } from '../support/raw-client.ts'
import type { RawClient } from '../support/raw-client.ts'
import { round, toSeconds, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'
import { bareLoop, joinCommand, timeJoins } from './joins.ts'
import type { JoinMethod } from './joins.ts'

/** etcd retains 5,000 log entries after a snapshot. With fewer writes, it would replay its log to the new member. */
const KEY_COUNT = 10_000
const VALUE_BYTES = 100_000
const CONCURRENT_WRITES = 10

type LargeDatabaseRow = Record<'method', string> &
  Record<'databaseMb' | 'promotedSeconds' | 'servingSeconds' | 'failedRequests', number>

export const largeDatabase: Benchmark<LargeDatabaseRow> = {
  title: 'One join with a 1 GB database',
  columns: {
    method: 'Method',
    databaseMb: 'Database (MB)',
    promotedSeconds: 'Promoted (s)',
    servingSeconds: 'Serving (s)',
    failedRequests: 'Failed requests'
  },
  run: async () => [
    { method: 'bare etcd loop', ...await joinLargeCluster(bareLoop) },
    { method: 'lockkeeper join', ...await joinLargeCluster(joinCommand) }
  ]
}

async function joinLargeCluster (method: JoinMethod): Promise<Omit<LargeDatabaseRow, 'method'>> {
  return withTeardown(async scope => {
    const { first } = await startCluster(scope, { extraArgs: ['--snapshot-count=1000'] })
    const client = createRawClient(scope, first.clientUrl)
    await fill(client)
    const { dbSize } = await client.client.maintenance.status()
    const { joins, totalMs, failedRequests } = await timeJoins(scope, first, await method(scope, first), 1)
    if (!/sen[dt].* snapshot/.test(first.log())) throw new Error('etcd did not send a snapshot')
    return {
      databaseMb: round(Number(dbSize) / 1e6),
      promotedSeconds: toSeconds(joins[0]!.promotedMs),
      servingSeconds: toSeconds(totalMs),
      failedRequests
    }
  })
}

async function fill ({ client }: RawClient): Promise<void> {
  const value = randomBytes(VALUE_BYTES)
  let written = 0
  await Promise.all(Array.from({ length: CONCURRENT_WRITES }, async () => {
    while (written < KEY_COUNT) await client.put(`bench/${written++}`).value(value)
  }))
}
