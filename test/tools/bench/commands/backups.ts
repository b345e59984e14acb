/** The commands that copy the whole database, or read such a copy. */
import { link, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { startMember } from '../../../support/etcd.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { RunNode } from '../../../support/run-node.ts'
import { temporaryDirectory } from '../../../support/server.ts'
import { withTeardown } from '../benchmark.ts'
import { compare } from './compare.ts'
import type { Comparison, Job } from './compare.ts'
import { etcdctlBaseline, runCommand } from './subject.ts'
import type { Subject } from './subject.ts'
import { execute } from './tools.ts'

/** The most that a node keeps by default, and years of copies on another host. */
const LIST_LENGTHS = [8, 1_000]
const READ_REPEATS = 3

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
    const comparisons = await compare(1, [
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
    return [...comparisons, ...await timeReading(subject, archive)]
  })
}

async function timeReading ({ tools: { emptyNode } }: Subject, archive: string): Promise<Comparison[]> {
  const jobs: Job[] = [{
    name: 'backup verify',
    run: async () => runCommand('backup', 'verify', archive),
    baselines: [{ name: 'gzip --test', run: async () => execute(['gzip', '--test', archive]) }]
  }]
  for (const length of LIST_LENGTHS) {
    const directory = `${archive}.${length}`
    await mkdir(directory)
    for (let index = 0; index < length; index++) await link(archive, join(directory, `${index}.tar.gz`))
    const run = async (): Promise<string> => runCommand('backup', 'list', directory)
    jobs.push({ name: `backup list, ${length} files`, run, baselines: [emptyNode] })
  }
  return compare(READ_REPEATS, jobs)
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
