/** Rolls back a rejoin after a restore. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { install, writeDropIn } from '../install/helpers.ts'
import { bootCluster, createToken, waitUntilFenced } from './helpers.ts'

const MEMBER_FILE = '/var/lib/etcd/member.json'

buildExecutable()

t.test('a failed rejoin rolls back without waiting for the fenced member to serve', async t => {
  const [first, second] = await bootCluster(t, { etcdVersion: '3.6.17' })
  await first.mustRun('lockkeeper restore --yes --force --from-local-data')
  await waitUntilFenced(second)
  // The server starts only beside the old member.
  const { memberId } = JSON.parse(await second.mustRun(`cat ${MEMBER_FILE}`)) as { memberId: string }
  await writeDropIn(second, 'lockkeeper', `ExecStartPre=+/bin/grep -q memberId.*${memberId} ${MEMBER_FILE}`)
  const { last } = await install(second, `member --rejoin ${await createToken(first)}`)
  t.match(last, { code: 'ServiceFailed', message: 'All changes were rolled back' })
  await waitUntilFenced(second)
})
