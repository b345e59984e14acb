/** The commands that neither copy the database nor change the membership. */
import { join } from 'node:path'
import { TOKENS_PREFIX } from '../../../../src/api/tokens/record.ts'
import { KEY_PREFIX } from '../../../../src/etcd/client/txn-codec.ts'
import { RunNode } from '../../../support/run-node.ts'
import { compare } from './compare.ts'
import type { Baseline, Comparison, Job } from './compare.ts'
import { filledTokenId } from './fill.ts'
import { etcdctlBaseline, runCommand } from './subject.ts'
import type { Subject } from './subject.ts'

const REPEATS = 3
const REVOKED_AT_ONCE = 40

export async function timeEverydayCommands (subject: Subject): Promise<Comparison[]> {
  const { scope, node, workDir, lockkeeper, tools: { emptyNode } } = subject
  const etcdctl = (args: string): Baseline => etcdctlBaseline(subject, args)
  const [get, put, del] = [etcdctl('get k'), etcdctl('put k v'), etcdctl('del k')]
  const [status, memberList] = [etcdctl('endpoint status'), etcdctl('member list')]
  const command = (name: string, ...baselines: readonly Baseline[]): Job =>
    ({ name, run: async () => lockkeeper(...name.split(' ')), baselines })
  const withoutCluster = (name: string, ...args: readonly string[]): Job =>
    ({ name, run: async () => runCommand(...name.split(' '), ...args), baselines: [emptyNode] })
  const revoke = async (ids: readonly string[]): Promise<string> => lockkeeper('token', 'revoke', ...ids)
  const uninitialized = await RunNode.create(scope, 'other')
  const batch = Array.from({ length: REVOKED_AT_ONCE }, (_, index) => filledTokenId(REPEATS + index))

  return [
    ...await compare(REPEATS, [
      withoutCluster('--version'),
      withoutCluster('--help'),
      withoutCluster('token pre-shared', `--pki-dir=${join(workDir, 'pki')}`, `--external-url=${subject.apiUrl}`),
      command('health', etcdctl('endpoint health')),
      command('token list', { ...etcdctl(`get --prefix ${KEY_PREFIX}${TOKENS_PREFIX}`), name: 'etcdctl get --prefix' }),
      { name: 'token revoke', run: async index => revoke([filledTokenId(index)]), baselines: [del] },
      {
        name: 'cert issue',
        run: async index => lockkeeper('cert', 'issue', `app-${index}`, `--out=${join(workDir, `app-${index}`)}`),
        baselines: [put]
      },
      command('cert list', get),
      { name: 'cert forget', run: async index => lockkeeper('cert', 'forget', `app-${index}`), baselines: [del] },
      {
        name: 'member sync',
        run: async () => runCommand('member', 'sync', `--data-dir=${join(node.dataDir, 'member')}`),
        baselines: [memberList]
      },
      command('settings show', get),
      {
        name: 'settings set',
        run: async index => lockkeeper('settings', 'set', `max-members=${7 + index}`),
        baselines: [put]
      }
    ]),
    ...await compare(1, [
      { ...command('pause --yes', put), name: 'pause' },
      command('resume', del),
      command('doctor', status),
      { name: `token revoke, ${REVOKED_AT_ONCE} IDs`, run: async () => revoke(batch), baselines: [del] },
      { name: 'init', run: async () => runCommand('init', ...uninitialized.flags), baselines: [emptyNode] }
    ])
  ]
}
