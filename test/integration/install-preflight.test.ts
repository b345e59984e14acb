/** Tests the installer's preflight checks that need an etcd binary. */
import t from 'tap'
import type { PlanEvent } from '../../src/cluster/plan/context.ts'
import { createCa } from '../../src/pki/certificates.ts'
import { checkCanJoin } from '../../src/platforms/systemd/preflight/join.ts'
import { findTestEtcd } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'

t.test('an unreachable server is only a warning if the installer can wait for it', async t => {
  const token = { server: await freeUrl('https'), ca: (await createCa('test')).cert, bearer: 'abcdef.0123456789abcdef' }
  const options = { token: async () => token, peerUrl: await freeUrl('https'), etcdBinary: await findTestEtcd() }
  const events: PlanEvent[] = []
  const context = { signal: new AbortController().signal, onEvent: (event: PlanEvent) => { events.push(event) } }
  await t.rejects(checkCanJoin(options, false, context), { code: 'ServerUnreachable' })
  t.equal(await checkCanJoin(options, true, context), false)
  t.match(events.at(-1), { kind: 'warning', code: 'ServerUnreachable' })
})
