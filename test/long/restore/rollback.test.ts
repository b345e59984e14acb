/** Rolls back a rejoin after a restore. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { install, writeDropIn } from '../install/helpers.ts'
import { bootCluster, createToken, waitUntilFenced } from './helpers.ts'

buildExecutable()

t.test('a failed rejoin rolls back without waiting for the fenced member to serve', async t => {
  const [first, second] = await bootCluster(t, { etcdVersion: '3.6.17' })
  await first.mustRun('lockkeeper restore --yes --force --from-local-data')
  await waitUntilFenced(second)
  // The server fails to start once, after the member has joined.
  await second.mustRun('touch /run/fail')
  await writeDropIn(second, 'lockkeeper', 'ExecStartPre=+/bin/sh -c "! rm /run/fail"')
  const { last } = await install(second, `member --rejoin ${await createToken(first)}`)
  t.match(last, { code: 'ServiceFailed', message: 'All changes were rolled back' })
  await waitUntilFenced(second)
})
