import t from 'tap'
import * as systemd from '../../../../src/member/systemd/systemctl.ts'
import { applyStep, runTransaction } from '../../../../src/member/plan/transaction.ts'
import type { RestoreHost } from '../../../../src/member/restore/host.ts'
import * as wait from '../../../../src/member/systemd/wait.ts'

t.test('a rollback on systemd restarts the services, and does not wait for quorum', async t => {
  const calls: string[] = []
  const { openSystemdHost } = await t.mockImport<{ openSystemdHost: (member: object) => Promise<RestoreHost> }>(
    '../../../../src/member/systemd/restore.ts', {
      '../../../../src/member/systemd/member.ts': { listHostChecks: fail, planMemberInstall: fail },
      '../../../../src/member/systemd/server.ts': { checkMemberServer: fail },
      '../../../../src/member/systemd/steps/data-dir.ts':
        { resolveDataDir: async () => '', ensureDataDir: fail, ensurePrivate: fail },
      '../../../../src/member/plan/wait.ts': { waitUntil: async () => undefined },
      '../../../../src/member/systemd/wait.ts': { ...wait, waitForService: fail },
      '../../../../src/member/systemd/systemctl.ts': {
        ...systemd,
        readServiceState: async () => ({ status: 'running' }),
        systemctl: async (...args: string[]) => calls.push(args.join(' '))
      }
    })
  const steps = [...await (await openSystemdHost({})).planStop(), applyStep('stage', fail)]
  const context = { signal: new AbortController().signal, onEvent: () => undefined }
  await t.rejects(runTransaction(steps, context), { message: 'All changes were rolled back' })
  t.ok(calls.includes('restart --no-block etcd'))
})

async function fail (): Promise<never> {
  throw new Error('failed')
}
