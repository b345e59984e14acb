import t from 'tap'
import { applyStep, runTransaction } from '../../../../src/cluster/plan/transaction.ts'
import type { RestoreHost } from '../../../../src/cluster/restore/host.ts'
import * as files from '../../../../src/platforms/systemd/steps/files.ts'
import * as systemd from '../../../../src/platforms/systemd/systemctl.ts'
import * as wait from '../../../../src/platforms/systemd/wait.ts'
import { mockSource } from '../../support/mock-source.ts'

t.test('stopping the old member on systemd', async t => {
  const calls: string[] = []
  const { openSystemdHost } = await mockSource<{ openSystemdHost: (member: object) => Promise<RestoreHost> }>(t,
    'platforms/systemd/restore.ts', {
      'platforms/systemd/member.ts':
        { listHostChecks: fail, listMemberInputs: fail, planMemberInstall: fail },
      // The step would remove this machine's token.
      'platforms/systemd/steps/files.ts':
        { ...files, ensureAbsent: async (path: string) => [applyStep(`remove ${path}`, async () => undefined)] },
      'platforms/systemd/server/member.ts': { checkMemberServer: fail },
      'platforms/systemd/steps/data-dir.ts':
        { resolveDataDir: async () => '', ensureDataDir: fail, ensurePrivate: fail, requireSafeFromPurge: fail },
      'cluster/plan/wait.ts': { waitUntil: async () => undefined },
      'platforms/systemd/wait.ts': { ...wait, waitForService: fail },
      'platforms/systemd/systemctl.ts': {
        ...systemd,
        readServiceState: async () => ({ status: 'running' }),
        systemctl: async (...args: string[]) => calls.push(args.join(' ')),
        runJob: async (...args: string[]) => calls.push(args.join(' '))
      }
    })
  const steps = await (await openSystemdHost({})).planStop()

  await t.test('removes its token, which a boot right after the commit would use', async t => {
    t.equal(steps.at(-1)?.description, 'remove /etc/lockkeeper/token')
  })

  await t.test('is rolled back by a restart that does not wait for quorum', async t => {
    const context = { signal: new AbortController().signal, onEvent: () => undefined }
    const transaction = runTransaction([...steps, applyStep('stage', fail)], context)
    await t.rejects(transaction, { message: 'All changes were rolled back' })
    t.ok(calls.includes('restart --no-block etcd'))
  })
})

async function fail (): Promise<never> {
  throw new Error('failed')
}
