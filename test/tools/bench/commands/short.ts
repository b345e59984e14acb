/** The commands that scripts run most often, against the least that a program needs to call etcd with etcd3. */
import { join } from 'node:path'
import { compare } from './compare.ts'
import type { Baseline, Comparison, Job } from './compare.ts'
import { etcdctlBaseline } from './subject.ts'
import type { Subject } from './subject.ts'

/** The start of a process is short, and varies. */
const REPEATS = 15
const ONE_CALL = join(import.meta.dirname, 'one-call.cjs')

export async function timeShortCommands (subject: Subject): Promise<Comparison[]> {
  const { clientUrl, tls: { ca, cert, key }, tools: { runNode }, lockkeeper } = subject
  const oneCall: Baseline = { name: 'one etcd3 call', run: async () => runNode(ONE_CALL, clientUrl, ca, cert, key) }
  const command = (name: string, etcdctlArgs: string): Job => ({
    name, run: async () => lockkeeper(...name.split(' ')), baselines: [oneCall, etcdctlBaseline(subject, etcdctlArgs)]
  })
  return compare(REPEATS, [
    command('status', 'endpoint status'), command('member list', 'member list'), command('token create', 'put k v')
  ])
}
