import t from 'tap'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { writeMemberFile } from '../../../src/member/state-file.ts'
import { lockMemberDir, listLocalMembers } from '../../../src/member/directory.ts'
import type { MemberDirOptions } from '../../../src/member/directory.ts'
import type { Teardown } from '../../support/etcd.ts'

/** Gives it back before the test's folders are gone: new ones may get their inodes. */
async function claimFor (t: Teardown, options: MemberDirOptions): ReturnType<typeof lockMemberDir> {
  const claimed = await lockMemberDir(options)
  t.teardown(claimed.release)
  return claimed
}

t.test('joiners without a name get folders of their own, and one that is given back is taken again', async t => {
  const membersDir = t.testdir()
  const first = await claimFor(t, { membersDir })
  const second = await claimFor(t, { membersDir })
  t.same([first.node, second.node], [hostname(), `${hostname()}-2`])
  first.release()
  t.equal((await claimFor(t, { membersDir })).node, hostname())
})

t.test('a folder that a living joiner has is refused to another one', async t => {
  const dataDir = t.testdir()
  await claimFor(t, { dataDir, membersDir: '' })
  await t.rejects(lockMemberDir({ dataDir, membersDir: '' }), /another joiner uses/)
})

t.test('the members of a host are those that were started there and have not left', async t => {
  const membersDir = t.testdir({ stray: {} })
  const member = { node: 'm', peerUrl: 'https://m:2380', clientUrl: 'https://127.0.0.1:2379' }
  await writeMemberFile(join(membersDir, 'a'), { ...member, phase: 'joined' })
  await writeMemberFile(join(membersDir, 'b'), { ...member, phase: 'left' })
  t.same(await listLocalMembers(membersDir), ['a'])
  t.same(await listLocalMembers(join(membersDir, 'none')), [])
})
