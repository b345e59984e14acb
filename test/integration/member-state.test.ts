/** Several processes change one member's directory at once. */
import { execFile } from 'node:child_process'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Test } from 'tap'
import { tryLockDirectory } from '../../src/lib/directory-lock.ts'
import { readFence } from '../../src/member/fencing/files.ts'
import { fenceMember } from '../../src/member/fencing/stop-member.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import {
  changeBetween, readMemberFile, updateMember, updateMembership, withMemberLock
} from '../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../src/member/state/member-file.ts'
import { temporaryDirectory } from '../support/server.ts'
import { replaced } from '../unit/member/notices.ts'

const WRITER = join(import.meta.dirname, 'support', 'state-writer.ts')
const CHANGES_PER_WRITER = 15

const MEMBER: AdmittedMember = {
  node: 'm1',
  peerUrl: 'https://10.0.0.1:2380',
  clientUrl: 'https://10.0.0.1:2379',
  phase: 'started',
  memberId: 'a',
  clusterId: 'c',
  etcd: { endpoint: 'https://127.0.0.1:2379' }
}

async function createMember (t: Test): Promise<MemberDir> {
  const memberDir = new MemberDir(await temporaryDirectory(t))
  await updateMember(memberDir, () => MEMBER)
  return memberDir
}

await t.test('concurrent processes lose no change', async t => {
  const memberDir = await createMember(t)
  const names = ['a', 'b', 'c']
  await Promise.all(names.map(async name => {
    const args = [WRITER, memberDir.path, name, String(names.length), String(CHANGES_PER_WRITER)]
    await promisify(execFile)(process.execPath, ['--import=tsx', ...args])
  }))
  const entries = (await readMemberFile(memberDir))?.retiredCas ?? []
  t.equal(new Set(entries).size, names.length * (CHANGES_PER_WRITER + 1))
  t.same(await readdir(memberDir.path), ['member.json'], 'no lock is left')
})

await t.test('a change that was derived earlier keeps what has changed since', async t => {
  const memberDir = await createMember(t)
  const start = changeBetween(MEMBER, { ...MEMBER, runningFlags: { metrics: 'basic' } })
  await updateMembership(memberDir, MEMBER, current => ({ ...current, secret: 'rotated' }))
  await updateMember(memberDir, start)
  t.match(await readMemberFile(memberDir), { secret: 'rotated', runningFlags: { metrics: 'basic' } })
})

await t.test('a process that keeps the lock does not keep a fence from being stored', async t => {
  const memberDir = await createMember(t)
  const release = await tryLockDirectory(memberDir.path, 'state')
  const fence = { notice: replaced('c', 'd', 100), cause: 'command' } as const
  t.equal(await fenceMember(memberDir, MEMBER, fence), true)
  t.match(await readFence(memberDir, MEMBER), fence)
  release!()
  await withMemberLock(memberDir, async () => undefined)
})

await t.test('a change for a former membership does nothing', async t => {
  const memberDir = await createMember(t)
  await updateMembership(memberDir, { ...MEMBER, memberId: 'b' }, current => ({ ...current, phase: 'left' }))
  t.equal((await readMemberFile(memberDir))?.phase, 'started')
})
