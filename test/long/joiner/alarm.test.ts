/** Tests what a joiner reports while an alarm blocks its promotion. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { formatMinorVersion } from '../../../src/etcd/version.ts'
import { findEtcd } from '../../../src/member/etcd/binary.ts'
import { parseExtraFlags } from '../../../src/member/etcd/config.ts'
import { checkVoter } from '../../../src/member/etcd/local-status.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { processPlatform } from '../../../src/platforms/process/platform.ts'
import { findTestEtcd, startCluster } from '../../support/etcd.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { asJoiner, createJoinToken, startCommand, startServer, temporaryDirectory } from '../../support/server.ts'

/** Writes a wrapper that delays an admitted member's etcd until `gateFile` exists, and returns its path. */
async function writeGatedEtcd (dataDir: string, gateFile: string): Promise<string> {
  const path = `${gateFile}.sh`
  await writeFile(path, `#!/bin/sh
while grep -qs memberId ${dataDir}/member.json && [ ! -e ${gateFile} ]; do sleep 0.1; done
exec ${await findTestEtcd()} "$@"
`, { mode: 0o755 })
  return path
}

const lookup = await findEtcd()
const skip = lookup.ok && formatMinorVersion(lookup.etcd.version) === '3.4' && 'etcd 3.4 does not name the alarm'

t.test('a learner reports the alarm that blocks its promotion, and is promoted afterward', { skip }, async t => {
  const { first } = await startCluster(t, { size: 3 })
  const { client: { maintenance } } = createRawClient(t, first.clientUrl)
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const dataDir = await temporaryDirectory(t)
  const gateFile = join(await temporaryDirectory(t), 'gate')
  const args = ['join', '--json', `--data-dir=${dataDir}`, '--name=m4', await createJoinToken(server)]
  const joiner = asJoiner(startCommand(t, args, { LOCKKEEPER_ETCD_BINARY: await writeGatedEtcd(dataDir, gateFile) }))
  await joiner.waitForEvent('admitted')
  const alarm = { alarm: 'Nospace', memberID: (await maintenance.status()).header.member_id } as const
  await maintenance.alarm({ ...alarm, action: 'Activate' })
  await writeFile(gateFile, '')

  const message = /learner cannot be promoted.*NOSPACE.*`lockkeeper status`/
  t.match(await joiner.waitForEvent('waiting', { reason: 'Alarm' }), { detail: message })
  const platform = processPlatform(new MemberDir(dataDir), 'join')
  t.match(await checkVoter(platform, parseExtraFlags([])), { ok: false, message }, 'so does the installer')

  await maintenance.alarm({ ...alarm, action: 'Deactivate' })
  await joiner.waitForEvent('voter')
  t.equal(joiner.events('waiting').filter(({ reason }) => reason === 'Alarm').length, 1, 'reports the alarm once')
})
