/** A power failure can follow any step, so the order of an uninstall decides what boots, and what a rerun finds. */
import t from 'tap'
import type { Plan } from '../../../../src/cluster/plan/plan.ts'
import { applyStep } from '../../../../src/cluster/plan/transaction.ts'
import type { Step } from '../../../../src/cluster/plan/transaction.ts'
import * as files from '../../../../src/platforms/systemd/steps/files.ts'
import * as program from '../../../../src/platforms/systemd/steps/program.ts'
import * as systemd from '../../../../src/platforms/systemd/systemctl.ts'
import { adviseAfterFailedLeave } from '../../../../src/platforms/systemd/uninstall.ts'
import type * as Uninstall from '../../../../src/platforms/systemd/uninstall.ts'
import * as units from '../../../../src/platforms/systemd/units.ts'
import { mockSource } from '../../support/mock-source.ts'

const SOURCE_DIR = 'platforms/systemd'
const PROGRAM = '/usr/local/bin/lockkeeper'
const { enablementLinkPath, unitFilePath } = systemd
const { checksumPath, configPath, SERVICES, TOKEN_FILE } = units

function listServiceFiles (role: units.UnitRole): string[] {
  const { name } = SERVICES[role]
  return [unitFilePath(name), enablementLinkPath(name), configPath(role), checksumPath(role)]
}

function listRemovals ({ steps }: Plan): string[] {
  return steps.flatMap(({ description }) => /^remove (\/.*)/.exec(description)?.[1] ?? [])
}

t.test('an uninstall', async t => {
  let paths: readonly string[] = []
  const ensureAbsent = async (path: string): Promise<Step[]> =>
    paths.includes(path) ? [applyStep(`remove ${path}`, async () => undefined)] : []
  const entryExists = async (path: string): Promise<boolean> => paths.includes(path)
  const isInstalled = async (role: units.UnitRole): Promise<boolean> => entryExists(unitFilePath(SERVICES[role].name))
  const uninstall = await mockSource<typeof Uninstall>(t, `${SOURCE_DIR}/uninstall.ts`, {
    [`${SOURCE_DIR}/steps/files.ts`]: { ...files, ensureAbsent, entryExists },
    [`${SOURCE_DIR}/steps/program.ts`]: { ...program, planProgramRemoval: async () => ensureAbsent(PROGRAM) },
    [`${SOURCE_DIR}/systemctl.ts`]: { ...systemd, readServiceState: async () => ({ status: 'stopped' }) },
    [`${SOURCE_DIR}/units.ts`]: { ...units, isInstalled }
  })

  await t.test('disables the services before it removes what they need, and removes etcd.service last', async t => {
    paths = [PROGRAM, TOKEN_FILE, ...(['member', 'server', 'sync'] as const).flatMap(listServiceFiles)]
    const removals = listRemovals(await uninstall.planMemberUninstall(true, 0, true))
    t.same(removals.toSorted(), paths.toSorted())
    const lastDisabled = removals.findLastIndex(path => path.includes('.wants/'))
    for (const path of [PROGRAM, TOKEN_FILE, configPath('member')]) t.ok(removals.indexOf(path) > lastDisabled, path)
    t.equal(removals.at(-1), unitFilePath('etcd'))
  })

  await t.test('disables a server first, and removes its unit last', async t => {
    paths = [PROGRAM, ...listServiceFiles('server')]
    const removals = listRemovals(await uninstall.planServerUninstall())
    t.same(removals.toSorted(), paths.toSorted())
    t.equal(removals[0], enablementLinkPath('lockkeeper'))
    t.equal(removals.at(-1), unitFilePath('lockkeeper'))
  })

  await t.test('removes the token of a partial install before the unit by which a rerun recognizes it', async t => {
    paths = [PROGRAM, TOKEN_FILE, configPath('member'), ...listServiceFiles('sync')]
    const removals = listRemovals(await uninstall.planPartialUninstall())
    t.same(removals.toSorted(), paths.toSorted())
    t.equal(removals.at(-1), unitFilePath('lockkeeper-sync'))
  })

  await t.test('keeps the program of a partial install for a server', async t => {
    paths = [PROGRAM, ...listServiceFiles('sync'), ...listServiceFiles('server')]
    t.same(listRemovals(await uninstall.planPartialUninstall()).toSorted(), listServiceFiles('sync').toSorted())
  })

  await t.test('keeps the files of a member whose unit was changed by hand', async t => {
    for (const path of [unitFilePath('etcd'), enablementLinkPath('etcd')]) {
      paths = [PROGRAM, TOKEN_FILE, ...listServiceFiles('sync'), path]
      t.same((await uninstall.planPartialUninstall()).steps, [], path)
    }
  })
})

t.test('a failed uninstall advises --force only after the removal, or for the last voter', async t => {
  for (const reason of ['MemberDown', 'JoinInProgress', 'Defragmenting', 'Alarm'] as const) {
    t.notMatch(adviseAfterFailedLeave(reason), '--force', reason)
  }
  for (const reason of ['EtcdUnreachable', 'NoQuorum', 'QuorumUnknown', 'EtcdPermissionDenied'] as const) {
    t.match(adviseAfterFailedLeave(reason), /remove.*--force/, reason)
  }
  t.match(adviseAfterFailedLeave('LastVoter'), /--force.*stops the cluster/)
})
