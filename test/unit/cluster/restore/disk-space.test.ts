import { mkdir, open } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { checkDiskSpace, requireRoomForCopy } from '../../../../src/cluster/restore/disk-space.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readFreeSpace } from '../../../../src/member/storage/disk.ts'
import { temporaryDirectory } from '../../../support/server.ts'

t.test('a restore needs room for the files that it copies, whatever their database\'s size', async t => {
  const directory = await temporaryDirectory(t)
  const walDir = join(directory, 'wal')
  await mkdir(walDir)
  const file = await open(join(walDir, 'sparse'), 'w')
  t.teardown(async () => file.close())
  const checks = [
    async () => checkDiskSpace(new MemberDir(directory), { databaseBytes: 4_096, file }),
    async () => requireRoomForCopy([walDir], directory)
  ]
  for (const check of checks) await t.resolves(check())
  await file.truncate(2 * (await readFreeSpace(directory)).freeBytes)
  for (const check of checks) await t.rejects(check(), { code: 'InsufficientDiskSpace' })
})
