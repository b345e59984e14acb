/** Renews and then replaces the CAs. etcd has no such tool. */
import { join } from 'node:path'
import { until } from '../../../support/until.ts'
import { compare, time } from './compare.ts'
import type { Comparison } from './compare.ts'
import { runCommand } from './subject.ts'
import type { Subject } from './subject.ts'

export async function timeRotation ({ node, lockkeeper, tools: { emptyNode } }: Subject): Promise<Comparison[]> {
  const baselines = [emptyNode]
  const memberDir = join(node.dataDir, 'member')
  const started = await compare(1, [
    { name: 'cert renew-ca', run: async () => runCommand('cert', 'renew-ca', `--data-dir=${memberDir}`), baselines },
    { name: 'cert rotate-ca start', run: async () => lockkeeper('cert', 'rotate-ca', 'start'), baselines }
  ])
  const ms = await time(async () => lockkeeper('cert', 'rotate-ca', 'finish', '--yes'))
  // Finishing restarts the member.
  const baselineMs = await time(async () => {
    await node.stop()
    node.start()
    await until('the member serves', async () => node.read().then(() => true))
  })
  return [...started, { job: 'cert rotate-ca finish', ms, baseline: 'a restart of the node', baselineMs }]
}
