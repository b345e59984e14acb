/** What the commands other than `restore` do with the files of a restore that was interrupted. */
import t from 'tap'
import type { Test } from 'tap'
import * as source from '../../../../src/cluster/restore/source.ts'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import { readRestoreRecord, writeRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { moveMemberAside } from '../../../../src/member/join/move-aside.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { moveDataAside } from '../../../../src/member/storage/data-dir.ts'
import type * as Preflight from '../../../../src/platforms/systemd/preflight/restore.ts'
import { restoreMemberDir, snapshotMemberDir } from '../../../../src/platforms/systemd/steps/membership.ts'
import { listTree } from '../../support/flushes.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { mockSource } from '../../support/mock-source.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { createMember, joinPlatform, member, writeData } from '../../member/fixtures.ts'

const RECORD = { request: '', clusterId: member.clusterId, revision: 1, targets: [], issuedAtMs: 0 }
const REFUSAL = { code: 'RestoreIncomplete' }

async function createUnfinished (t: Test): Promise<MemberDir> {
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), { peerUrl: await freeUrl('https') })
  await writeData(memberDir.path, 'data')
  await writeRestoreRecord(memberDir, RECORD)
  return memberDir
}

async function createHalfApplied (t: Test): Promise<MemberDir> {
  const memberDir = await createUnfinished(t)
  await writeData(memberDir.restoreStagingDir().path, 'staged')
  await writeRestoreRecord(memberDir.restoreStagingDir(), RECORD)
  return memberDir
}

async function moveAside (memberDir: MemberDir): Promise<void> {
  const extraFlags = parseExtraFlags([])
  await moveMemberAside({ memberDir, platform: joinPlatform(memberDir), extraFlags, onEvent: () => undefined })
}

t.test('moving the member aside abandons an unfinished restore, unless that is rolled back', async t => {
  const memberDir = await createUnfinished(t)
  const snapshot = await snapshotMemberDir(memberDir)
  await moveAside(memberDir)
  t.equal(await readRestoreRecord(memberDir), undefined)
  await restoreMemberDir(memberDir, snapshot)
  t.same(await readRestoreRecord(memberDir), RECORD)
})

t.test('a restore cannot be resumed once an interrupted rejoin has moved its data', async t => {
  const memberDir = await createUnfinished(t)
  t.same(await source.findUnfinishedRestore(memberDir), RECORD)
  await moveDataAside(memberDir.findEtcdDir())
  t.equal(await source.findUnfinishedRestore(memberDir), undefined)
})

t.test('the files of a half-applied restore are not moved aside', async t => {
  const memberDir = await createHalfApplied(t)
  const before = listTree(memberDir.path)
  await t.rejects(moveAside(memberDir), REFUSAL)
  t.same(listTree(memberDir.path), before)
})

t.test('on a host without etcd.service, an install may only replace the restored member', async t => {
  const { checkInterruptedRestore } =
    await mockSource<typeof Preflight>(t, 'platforms/systemd/preflight/restore.ts', {
      'platforms/systemd/steps/files.ts': { entryExists: async () => false }
    })
  const memberDir = await createUnfinished(t)
  await t.rejects(checkInterruptedRestore(memberDir, { rejoin: false }), REFUSAL)
  await t.rejects(checkInterruptedRestore(memberDir, { rejoin: false, moveAside: 'f' }), REFUSAL)
  await t.resolves(checkInterruptedRestore(memberDir, { rejoin: false, moveAside: member.memberId }))
  await t.resolves(checkInterruptedRestore(memberDir, { rejoin: true }))
  await t.rejects(checkInterruptedRestore(await createHalfApplied(t), { rejoin: true }), REFUSAL)
})
