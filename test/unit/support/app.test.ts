import t from 'tap'
import { createCsr } from '../../../src/pki/certificates.ts'
import { createTestApp } from '../../support/app.ts'
import { sendJoin } from './requests.ts'

t.test('virtual time stands still while a test waits for real I/O', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  t.match(await sendJoin(app, 'a', await authorize()), { status: 200 })
  const joinedAtMs = cluster.clock.now()
  // Key generation runs in the thread pool.
  await createCsr(['a.example'])
  t.equal(cluster.clock.now(), joinedAtMs)
})
