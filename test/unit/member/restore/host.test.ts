import t from 'tap'
import * as systemd from '../../../../src/member/install/systemd.ts'
import { applyStep, runTransaction } from '../../../../src/member/install/transaction.ts'
import * as wait from '../../../../src/member/install/wait.ts'
import type { RestoreHost } from '../../../../src/member/restore/host.ts'

t.test('a rollback on systemd restarts the services, and does not wait for quorum', async t => {
  const calls: string[] = []
  const { openSystemdHost } = await t.mockImport<{ openSystemdHost: (member: object) => Promise<RestoreHost> }>(
    '../../../../src/member/restore/host.ts', {
      '../../../../src/member/install/member.ts': { listHostChecks: fail, planMemberInstall: fail },
      '../../../../src/member/install/server.ts': { checkMemberServer: fail },
      '../../../../src/member/install/steps/data-dir.ts':
        { resolveDataDir: async () => '', ensureDataDir: fail, ensurePrivate: fail },
      '../../../../src/member/install/wait.ts': { ...wait, waitUntil: async () => undefined, waitForService: fail },
      '../../../../src/member/install/systemd.ts': {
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
