/** Has a client write to every member of a standalone cluster, while a test or a benchmark restarts them. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Teardown } from '../../support/etcd.ts'
import type { Machine } from '../../support/machines.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import type { Trio } from '../power-loss/cluster.ts'
import { ETCDCTL } from '../restore/helpers.ts'

export interface Writes {
  readonly count: number
  /** The longest time between two acknowledgments. */
  readonly gapMs: number
  /** The acknowledged keys that the cluster lacks afterward. */
  readonly lostKeys: readonly string[]
}

/** Writes from `client` for as long as `work` runs. */
export async function writeDuring (
  t: Teardown, client: Machine, hosts: Trio, work: () => Promise<unknown>
): Promise<Writes> {
  const [first] = hosts
  const directory = await temporaryDirectory(t)
  await first.mustRun(`lockkeeper cert issue app --out client && ${ETCDCTL} del --prefix /steady/`)
  for (const name of ['ca.crt', 'client.crt', 'client.key']) {
    await writeFile(join(directory, name), await first.mustRun(`cat client/${name}`))
  }
  const writer = [process.execPath, '--import=tsx', join(import.meta.dirname, 'steady-writer.ts')]
  const writing = client.exec([...writer, directory, ...hosts.map(({ address }) => address)])
  const listKeys = async (): Promise<string> => first.mustRun(`${ETCDCTL} get --prefix --keys-only /steady/`)
  try {
    await until('the client writes', async () => await listKeys() !== '')
    await work()
    await until('the first host serves', listKeys)
  } finally {
    await writeFile(join(directory, 'stop'), '')
  }

  const writes = (await writing).trim().split('\n').map(line => line.split(' '))
  const timesMs = writes.map(([, timeMs]) => Number(timeMs))
  const stored = new Set((await listKeys()).split('\n'))
  return {
    count: writes.length,
    gapMs: Math.max(...timesMs.slice(1).map((timeMs, index) => timeMs - timesMs[index]!)),
    lostKeys: writes.map(([key = '']) => key).filter(key => !stored.has(key))
  }
}

/** Waits until no member has the turn, and any could take it. */
export async function waitForFreeTurn ([first, second]: Trio): Promise<void> {
  await until('the turn is free', async () => {
    for (const host of [first, second]) await host.mustRun('lockkeeper maintenance begin --dry-run')
    return true
  })
}
