import { hostname } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { lockMemberDir, MemberDir } from '../../../../src/member/state/directory.ts'
import type { MemberDirLock, MemberDirOptions } from '../../../../src/member/state/directory.ts'
import { listLocalMembers } from '../../../../src/member/state/discovery.ts'
import { writeMemberFile } from '../../../support/member-file.ts'

async function lockUntilTeardown (t: Test, options: MemberDirOptions): Promise<MemberDirLock> {
  const lock = await lockMemberDir(options)
  t.teardown(lock.release)
  return lock
}

t.test('an unnamed joiner gets the first unlocked directory', async t => {
  const membersDir = t.testdir()
  const first = await lockUntilTeardown(t, { membersDir })
  const second = await lockUntilTeardown(t, { membersDir })
  t.same([first.node, second.node], [hostname(), `${hostname()}-2`])
  first.release()
  t.equal((await lockUntilTeardown(t, { membersDir })).node, hostname())
})

t.test('rejects a directory that another joiner has locked', async t => {
  const dataDir = t.testdir()
  await lockUntilTeardown(t, { dataDir })
  await t.rejects(lockMemberDir({ dataDir }), { code: 'DataDirLocked' })
})

t.test('lists only members that have a state file and have not left', async t => {
  const membersDir = t.testdir({ emptyDirectory: {}, file: '' })
  const member = { node: 'm', peerUrl: 'https://m:2380', clientUrl: 'https://m:2379', memberId: 'a', clusterId: 'c' }
  await writeMemberFile(new MemberDir(join(membersDir, 'a')), { ...member, phase: 'joined' })
  await writeMemberFile(new MemberDir(join(membersDir, 'b')), { ...member, phase: 'left' })
  t.same(await listLocalMembers(membersDir), ['a'])
  t.same(await listLocalMembers(join(membersDir, 'missing')), [])
})

t.test('does not mistake an unreadable state file for a missing one', async t => {
  await t.rejects(listLocalMembers(t.testdir({ a: { 'member.json': {} } })), { code: 'EISDIR' })
})
