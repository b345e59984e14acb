import { chown, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { isRoot } from '../../../src/lib/privileges.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { asMemberOwner } from '../../../src/member/state/member-file.ts'
import { asServerOwner } from '../../../src/server/server-file.ts'

const NOBODY = 65_534

t.test('works as the owner of a data directory, and then returns to the invoking user', async t => {
  const dataDir = await mkdtemp(join(tmpdir(), 'lockkeeper-owner-'))
  t.teardown(async () => rm(dataDir, { recursive: true }))
  const invokingUid = process.geteuid?.()
  if (isRoot()) await chown(dataDir, NOBODY, NOBODY)
  const ownerUid = isRoot() ? NOBODY : invokingUid
  const asMember: typeof asServerOwner = async (path, work) => asMemberOwner(new MemberDir(path), work)
  for (const asOwner of [asMember, asServerOwner]) {
    t.equal(await asOwner(dataDir, async () => process.geteuid?.()), ownerUid)
    await t.rejects(asOwner(dataDir, async () => { throw new Error('failed') }), /failed/)
    t.equal(process.geteuid?.(), invokingUid)
  }
})
