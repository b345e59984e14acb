/** A cgroup whose processes can be given a CPU quota. Works with cgroup v1 and v2. Requires root. */
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

const ROOT = '/sys/fs/cgroup'
const DEFAULT_PERIOD_MS = 100

export interface CpuGroup {
  /** Runs the command that follows it in the group. */
  readonly wrapper: readonly string[]
  /** Lets the processes run for `quotaMs` in every `periodMs`, all together. */
  limit: (quotaMs: number, periodMs: number) => Promise<void>
  unlimit: () => Promise<void>
  /** Returns the number of periods so far in which the quota ran out. */
  countThrottledPeriods: () => Promise<number>
}

/** Creates a group without a quota. With cgroup v2, it includes every cgroup below `name`. The caller deletes it. */
export async function createCpuGroup (name: string): Promise<CpuGroup> {
  const isV2 = existsSync(join(ROOT, 'cgroup.controllers'))
  const directory = isV2 ? join(ROOT, name) : join(ROOT, 'cpu', name)
  const leaf = isV2 ? join(directory, 'commands') : directory
  if (isV2) await writeFile(join(ROOT, 'cgroup.subtree_control'), '+cpu')
  await mkdir(leaf, { recursive: true })

  async function setQuota (quotaMs: number | undefined, periodMs: number): Promise<void> {
    const quotaUs = quotaMs === undefined ? undefined : quotaMs * 1_000
    const periodUs = periodMs * 1_000
    const files = isV2
      ? { 'cpu.max': `${quotaUs ?? 'max'} ${periodUs}` }
      : { 'cpu.cfs_period_us': `${periodUs}`, 'cpu.cfs_quota_us': `${quotaUs ?? -1}` }
    for (const [file, value] of Object.entries(files)) await writeFile(join(directory, file), value)
  }
  // An interrupted run leaves its empty group behind, and a later run may get the same name.
  await setQuota(undefined, DEFAULT_PERIOD_MS)
  return {
    wrapper: ['sh', '-c', 'echo $$ > "$0" && exec "$@"', join(leaf, 'cgroup.procs')],
    limit: setQuota,
    unlimit: async () => setQuota(undefined, DEFAULT_PERIOD_MS),
    async countThrottledPeriods () {
      const count = /^nr_throttled (\d+)$/m.exec(await readFile(join(directory, 'cpu.stat'), 'utf8'))?.[1]
      if (count === undefined) throw new Error(`the kernel enforces no CPU quota in ${directory}`)
      return Number(count)
    }
  }
}
