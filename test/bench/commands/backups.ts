/** The commands that copy the whole database. */
import { join } from 'node:path'
import { startMember } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { RunNode } from '../../support/run-node.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { withTeardown } from '../benchmark.ts'
import { compare } from './compare.ts'
import type { Comparison } from './compare.ts'
import { etcdctlBaseline, runCommand } from './subject.ts'
import type { Subject } from './subject.ts'
import { execute } from './tools.ts'

export async function timeBackups (subject: Subject): Promise<Comparison[]> {
  return withTeardown(async scope => {
    const directory = await temporaryDirectory(scope)
    const archive = join(directory, 'backup.tar.gz')
    const snapshot = join(directory, 'snapshot.db')
    const copy = await RunNode.create(scope, 'copy')
    async function saveAndCompress (): Promise<void> {
      await subject.etcdctl('snapshot', 'save', snapshot)
      await execute(['gzip', '-1', snapshot])
    }
    // Without the fence, the source goes on serving.
    const restoreArgs = ['restore', '--yes', '--no-fence', '--no-systemd', ...copy.flags, archive]
    return compare(1, [
      {
        name: 'backup',
        run: async () => subject.lockkeeper('backup', archive),
        baselines: [{ name: 'etcdctl snapshot save, gzip -1', run: saveAndCompress }]
      },
      {
        name: 'restore',
        run: async () => runCommand(...restoreArgs),
        baselines: [{
          name: 'gunzip, etcdutl snapshot restore, etcd',
          run: async () => restoreByHand(scope, subject, snapshot)
        }]
      },
      { name: 'defrag', run: async () => subject.lockkeeper('defrag'), baselines: [etcdctlBaseline(subject, 'defrag')] }
    ])
  })
}

/** Restores the compressed `snapshot`, and runs etcd on it until it serves clients. */
async function restoreByHand (scope: Teardown, { tools }: Subject, snapshot: string): Promise<void> {
  const name = 'by-hand'
  const dataDir = `${snapshot}.etcd`
  const peerUrl = await freeUrl()
  await execute(['gzip', '--decompress', `${snapshot}.gz`])
  await execute([
    tools.etcdutl, 'snapshot', 'restore', snapshot, `--name=${name}`, `--data-dir=${dataDir}`,
    `--initial-cluster=${name}=${peerUrl}`, `--initial-advertise-peer-urls=${peerUrl}`
  ])
  const member = await startMember(scope, { name, peerUrl, dataDir })
  await member.ready()
  await member.kill9()
}
