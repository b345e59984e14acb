import { chmodSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { inspectEtcdProcesses } from '../../../../src/etcd/local/processes.ts'

/** Inspects a fake /proc with one etcd, trusting only root. */
async function inspect (t: Test, uids: string, exeMode = 0o755): Promise<object> {
  const proc = t.testdir({
    41: {}, // A process that has exited.
    42: {
      status: `Name:\tetcd\nUid:\t${uids}\nGid:\t0\t0\t0\t0\nGroups:\t\n`,
      cmdline: '/usr/bin/etcd\0',
      environ: 'ETCD_DATA_DIR=data\0',
      exe: '',
      cwd: t.fixture('symlink', '/'),
      root: { data: { db: 'content' } }
    }
  })
  chmodSync(join(proc, '42', 'exe'), exeMode)
  const read: string[] = []
  const skipped = await inspectEtcdProcesses(async ({ dataDir }) => {
    read.push(await readFile(join(dataDir, 'db'), 'utf8'))
  }, [0], proc)
  return { read, skipped }
}

t.test('a trusted user\'s etcd is inspected in its own file system', async t => {
  t.same(await inspect(t, '0\t0\t0\t0'), { read: ['content'], skipped: [] })
})

t.test('an untrusted user\'s process is skipped, regardless of its effective user', async t => {
  t.same(await inspect(t, '1000\t0\t0\t0'), { read: [], skipped: ['42'] })
})

t.test('a setuid program that was started under the name etcd is skipped', async t => {
  t.same(await inspect(t, '0\t0\t0\t0', 0o4755), { read: [], skipped: ['42'] })
})
