import t from 'tap'
import { diagnoseInterruption, surveyInterruption } from '../../../../src/cli/doctor/interruption.ts'
import type { InterruptionFacts } from '../../../../src/cli/doctor/interruption.ts'
import { tryLockDirectory } from '../../../../src/lib/directory-lock.ts'
import { writeRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { INSTALLER_LOCK } from '../../../../src/member/state/directory.ts'
import { serverMemberDir } from '../../../../src/member/state/discovery.ts'
import { SYSTEMD_REMEDIES } from '../../../../src/platforms/systemd/platform.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { createMember, writeData } from '../../member/fixtures.ts'

t.test('an interruption is an error only if it keeps the member down', async t => {
  type Case = readonly [InterruptionFacts['restore'], InterruptionFacts['missingService'], expected: string | undefined]
  const cases: readonly Case[] = [
    ['none', undefined, undefined],
    ['none', 'member', 'error InstallIncomplete'],
    ['none', 'server', 'warning InstallIncomplete'],
    ['none', 'sync', 'error SyncStopped'],
    ['unfinished', undefined, 'warning RestoreIncomplete'],
    ['unfinished', 'server', 'warning RestoreIncomplete'],
    ['unfinished', 'member', 'error RestoreIncomplete'],
    ['half-applied', undefined, 'error RestoreIncomplete']
  ]
  for (const [restore, missingService, expected] of cases) {
    const [finding] = diagnoseInterruption({ restore, missingService, memberId: '1' }, SYSTEMD_REMEDIES)
    t.equal(finding && `${finding.severity} ${finding.code}`, expected, `${restore}, ${missingService ?? 'installed'}`)
  }
})

t.test('a restore counts as interrupted only once its command has ended', async t => {
  const nodeDir = scratchDirectory(t)
  const memberDir = await createMember(serverMemberDir(nodeDir))
  t.match(await surveyInterruption({ memberDir }), { restore: 'none' })

  const record = { request: '', clusterId: 'b', revision: 1, targets: [], issuedAtMs: 0 }
  await writeData(memberDir.restoreStagingDir().path, 'new')
  for (const directory of [memberDir.restoreStagingDir(), memberDir]) await writeRestoreRecord(directory, record)
  const unlock = await tryLockDirectory(nodeDir, INSTALLER_LOCK)
  t.equal(await surveyInterruption({ memberDir }), undefined)
  unlock?.()
  t.match(await surveyInterruption({ memberDir }), { restore: 'half-applied' })
})
