import t from 'tap'
import type { Test } from 'tap'
import type { PlanEvent } from '../../../../../src/cluster/plan/context.ts'
import { applyStep, runTransaction } from '../../../../../src/cluster/plan/transaction.ts'
import { LockkeeperError } from '../../../../../src/lib/errors.ts'
import { describeReadyServer } from '../../../../../src/platforms/systemd/steps/verify-server.ts'
import type * as VerifyServer from '../../../../../src/platforms/systemd/steps/verify-server.ts'
import type { Check } from '../../../../../src/platforms/systemd/wait.ts'
import type { Readiness } from '../../../../../src/server/health.ts'
import { mockSource } from '../../../support/mock-source.ts'

const SRC = 'platforms/systemd'
const READY: Readiness = { ok: true }
const SLOW: Readiness = { ok: false, message: 'etcd did not confirm its quorum in time', isEtcdSlow: true }
const SILENT: Readiness = { ok: false, message: 'no response' }

interface Scenario {
  readonly samples: readonly Readiness[]
  readonly hasQuorum?: boolean
  /** How the wait ends if the last check fails. */
  readonly failure?: 'Timeout' | 'ServiceFailed'
}

type Outcome = 'succeeded' | 'warned' | 'kept' | 'rolled back'

async function install (t: Test, { samples, hasQuorum = false, failure = 'Timeout' }: Scenario): Promise<Outcome> {
  const remaining = [...samples]
  async function waitForService (_name: string, check: Check): Promise<void> {
    while (remaining.length > 1) await check()
    if (!(await check()).ok) throw new LockkeeperError('not ready', { code: failure })
  }
  const mocks = { [`${SRC}/wait.ts`]: { waitForService } }
  const { verifyServerStep } = await mockSource<typeof VerifyServer>(t, `${SRC}/steps/verify-server.ts`, mocks)
  const steps = [
    applyStep('add a voter', async ({ onRollback }) => { onRollback('remove the voter', async () => {}) }),
    verifyServerStep({ checkReady: async () => remaining.shift()!, confirmQuorum: async () => hasQuorum })
  ]
  const events: PlanEvent[] = []
  try {
    await runTransaction(steps, { signal: new AbortController().signal, onEvent: event => { events.push(event) } })
    return events.some(({ kind }) => kind === 'warning') ? 'warned' : 'succeeded'
  } catch {
    return events.some(event => event.kind === 'step' && event.phase === 'rollback') ? 'rolled back' : 'kept'
  }
}

t.test('a slow etcd never causes a rollback, and passes only with a confirmed quorum', async t => {
  const cases: Record<string, readonly [Scenario, Outcome]> = {
    'a ready server': [{ samples: [READY] }, 'succeeded'],
    'an election': [{ samples: [SLOW, READY], hasQuorum: true }, 'succeeded'],
    'a slow etcd with quorum': [{ samples: [SLOW], hasQuorum: true }, 'warned'],
    'an unconfirmed quorum': [{ samples: [SLOW] }, 'kept'],
    'a host that becomes too slow to respond': [{ samples: [SLOW, SILENT] }, 'kept'],
    'a server that exits beside a slow etcd': [{ samples: [SLOW], failure: 'ServiceFailed' }, 'rolled back'],
    'a server that never responds': [{ samples: [SILENT], hasQuorum: true }, 'rolled back']
  }
  for (const [name, [scenario, outcome]] of Object.entries(cases)) t.equal(await install(t, scenario), outcome, name)
})

t.test('the summary has the CA, and calls no external URL ready', async t => {
  const server = { url: 'https://10.0.0.1:9443', localUrl: 'https://127.0.0.1:9443', caFile: '/ca.crt', overrides: {} }
  t.match(describeReadyServer(server), 'ready at https://10.0.0.1:9443 (CA: /ca.crt)')
  const balanced = { ...server, url: 'https://lb:443', overrides: { 'external-url': 'https://lb:443' } }
  t.match(describeReadyServer(balanced), /ready at https:\/\/127\.0\.0\.1:9443 \(CA: .*lb:443, run `lockkeeper doctor`/)
})
