/** Takes scheduled backups of a growing cluster. test/long/restore/saving.test.ts covers the rest of the schedule. */
import { createReadStream } from 'node:fs'
import { rename } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import { readArchive } from '../../../src/backup/archive.ts'
import { backUpIfDue, backUpNow, readBackupStatus } from '../../../src/backup/schedule.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { RunNode } from '../../support/run-node.ts'
import { createJoinToken } from '../../support/server.ts'
import { until } from '../../support/until.ts'

t.test('a backup is taken early once the membership has changed, but not right after another', async t => {
  const { signal } = new AbortController()
  const first = await RunNode.create(t, 'a')
  await first.run(['--dev'])
  const memberDir = new MemberDir(join(first.dataDir, 'member'))
  const { clusterId } = await first.readMember()
  const backdate = async (path: string, ageMinutes: number): Promise<string> => {
    const time = new Date(Date.now() - ageMinutes * 60_000).toISOString().replace(/[-:]|\.\d+/g, '')
    const newPath = join(dirname(path), `${time}-${clusterId}.tar.gz`)
    await rename(path, newPath)
    return newPath
  }

  const old = await backdate(await until('there is a backup', async () => backUpNow(memberDir, signal)), 10)
  t.equal(await backUpIfDue(memberDir, signal), undefined, 'while the members are the same')

  const recent = await backdate(old, 1)
  const second = await RunNode.create(t, 'b')
  await second.run([], { LOCKKEEPER_TOKEN: await createJoinToken(first) })
  t.equal(await backUpIfDue(memberDir, signal), undefined, 'while the last backup is recent')

  const outdated = await backdate(recent, 10)
  // The node's own sync may take it first.
  const path = await until('there is a new backup', async () => {
    await backUpIfDue(memberDir, signal)
    const newest = (await readBackupStatus(memberDir))?.newest?.path
    return newest === outdated ? undefined : newest
  })
  const { manifest } = await readArchive(createReadStream(path))
  t.same(manifest.members.map(({ name }) => name).sort(), ['a', 'b'])
})
