/** The wait for a new member and its server, which share one period in which both must stay up. */
import t from 'tap'
import type { Test } from 'tap'
import * as clock from '../../../../src/lib/clock.ts'
import type { Result } from '../../../../src/lib/result.ts'
import * as systemd from '../../../../src/platforms/systemd/systemctl.ts'
import type { ServiceState } from '../../../../src/platforms/systemd/systemctl.ts'
import type * as Wait from '../../../../src/platforms/systemd/wait.ts'
import { mockSource } from '../../support/mock-source.ts'

const POLL_MS = 100
const RUNNING: ServiceState = { status: 'running', invocationId: 'first', pid: 1, needsReload: false }
const EXITED: ServiceState = { ...RUNNING, status: 'restart-pending', pid: 0 }
const context = { signal: new AbortController().signal, onEvent: () => undefined }

interface Service {
  readonly state?: (nowMs: number) => ServiceState
  readonly isReady?: (nowMs: number) => boolean
}

interface Host {
  /** Each returns the virtual time at which it has ended. */
  readonly waitForVoter: () => Promise<number>
  readonly waitForBoth: () => Promise<number>
}

async function createHost (t: Test, services: Record<'etcd' | 'server', Service>): Promise<Host> {
  let nowMs = 0
  const { ServiceWatch, waitForService, waitUntilResponding } =
    await mockSource<typeof Wait>(t, 'platforms/systemd/wait.ts', {
      'lib/clock.ts': { ...clock, systemClock: { sleep: async (ms: number) => { nowMs += ms } } },
      'cluster/plan/wait.ts': {
        async waitUntil (check: () => Promise<Result>) {
          while (!(await check()).ok) {
            nowMs += POLL_MS
            if (nowMs > 60_000) throw new Error('timed out')
          }
        }
      },
      'platforms/systemd/systemctl.ts': {
        ...systemd,
        readServiceState: async (name: 'etcd' | 'server') => services[name].state?.(nowMs) ?? RUNNING,
        readJournal: async () => []
      }
    })
  const toCheck = ({ isReady = () => true }: Service): Wait.Check =>
    async () => isReady(nowMs) ? { ok: true } : { ok: false, message: 'not ready' }
  const member = new ServiceWatch('etcd', toCheck(services.etcd))
  return {
    waitForVoter: async () => waitUntilResponding(member, context).then(() => nowMs),
    waitForBoth: async () => waitForService('server', toCheck(services.server), context, member).then(() => nowMs)
  }
}

t.test('both stay up for two seconds, counted from when the later one is active and ready', async t => {
  const cases: Record<string, readonly [Service, Service, number]> = {
    'a late server': [{}, { isReady: nowMs => nowMs >= 500 }, 2_500],
    'a member whose start has not finished':
      [{ state: nowMs => nowMs < 700 ? { ...RUNNING, status: 'preparing' } : RUNNING }, {}, 2_700],
    'a member that restarts': [{ state: nowMs => ({ ...RUNNING, invocationId: String(nowMs > 0) }) }, {}, 4_100],
    'a member that loses its leader': [{ isReady: nowMs => nowMs < 1_000 || nowMs >= 3_000 }, {}, 5_000]
  }
  for (const [name, [etcd, server, endMs]] of Object.entries(cases)) {
    const host = await createHost(t, { etcd, server })
    t.equal(await host.waitForVoter(), 0, name)
    t.equal(await host.waitForBoth(), endMs, name)
  }
})

t.test('an exit of either fails the wait', async t => {
  const crashing: Service = { state: nowMs => nowMs < 1_900 ? RUNNING : EXITED }
  const cases: Record<string, readonly [Service, Service, RegExp]> = {
    'the member': [crashing, {}, /^etcd\.service exited/],
    'the member, so that the server is never ready': [crashing, { isReady: () => false }, /^etcd\.service exited/],
    'the server': [{}, crashing, /^server\.service exited/]
  }
  for (const [name, [etcd, server, message]] of Object.entries(cases)) {
    const host = await createHost(t, { etcd, server })
    await t.rejects(host.waitForBoth(), { code: 'ServiceFailed', message }, name)
  }
})

t.test('a member is not checked while its joiner runs', async t => {
  const state = (nowMs: number): ServiceState => nowMs < 300 ? { ...RUNNING, status: 'preparing', pid: 0 } : RUNNING
  const host = await createHost(t, { etcd: { state }, server: {} })
  t.equal(await host.waitForVoter(), 300)
})
