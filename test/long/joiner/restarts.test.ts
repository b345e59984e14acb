/** Tests restarting members and servers without quorum, at a new address or with a new etcd version. */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { formatUrl, hostAddresses } from '../../../src/lib/net.ts'
import { selectBinary } from '../../../src/member/etcd/binary.ts'
import { findFreePort } from '../../../src/member/etcd/free-port.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { serverMemberDir } from '../../../src/member/state/discovery.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { reissueCa } from '../../../src/pki/certificates.ts'
import { readPair } from '../../../src/pki/files.ts'
import { locateMemberCas } from '../../../src/pki/trust/layout.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { writeMemberFile } from '../../support/member-file.ts'
import {
  asJoiner, createJoinToken, lockkeeper, readStatus, startCommand, startJoiner, startServer, startVoter,
  temporaryDirectory
} from '../../support/server.ts'
import { until } from '../../support/until.ts'

t.test('a restarted member does not report itself as a voter until the cluster has a leader', async t => {
  const server = await startServer(t)
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  const joiner = await startVoter(t, dataDirFlag, await createJoinToken(server))
  await joiner.stop()
  await server.stop()

  const restarted = startJoiner(t, dataDirFlag)
  await restarted.waitForEvent('waiting', { reason: 'NoLeader' })
  t.same(restarted.events('voter'), [])
  await startServer(t, { dataDir: server.dataDir })
  t.has(await restarted.waitForEvent('voter'), { members: 2 })
})

t.test('join without --json warns that stopping one of two voters breaks quorum', async t => {
  const token = await createJoinToken(await startServer(t))
  const joiner = startCommand(t, ['join', `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token])
  await joiner.waitFor('the promotion message', () => /^m2 .*voter.*2 members/m.exec(joiner.stdout())?.[0])
  t.equal(await joiner.stop(), 0)
  t.match(joiner.stdout(), /loses quorum/)
})

t.test('a --dev node moves to a routable --peer-url without --dev, and admits joiners', async t => {
  const original = await startServer(t)
  await original.stop()
  const routableUrl = formatUrl('https', hostAddresses()[0]!, await findFreePort())
  const flags = [`--listen=:${original.port}`, `--peer-url=${routableUrl}`]
  const options = { command: 'run', dataDir: original.dataDir, port: original.port, flags } as const
  const stateFile = join(original.dataDir, 'member', 'member.json')
  const oldState = await readFile(stateFile, 'utf8')
  const moved = await startServer(t, options)
  await moved.stop()
  t.match(await lockkeeper('run', '--dev', `--data-dir=${original.dataDir}`), { code: 2, stderr: routableUrl })
  // Simulate a crash after the peer URL was updated in etcd but before the state file was written.
  await writeFile(stateFile, oldState)

  const server = await startServer(t, options)
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server))
  const peerUrls = (await readStatus(server)).members.flatMap(({ peerURLs }) => peerURLs)
  t.equal(peerUrls.length, 2)
  for (const peerUrl of peerUrls) t.match(peerUrl, /^https:\/\/(?!127)/)
})

t.test('a member restarted with a new token stores the server\'s new URL', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const joiner = await startVoter(t, `--data-dir=${dataDir}`, '--name=m2', await createJoinToken(server))
  await server.stop()
  const moved = await startServer(t, { dataDir: server.dataDir })
  const token = await createJoinToken(moved)
  await joiner.stop()

  const restarted = startJoiner(t, `--data-dir=${dataDir}`, token)
  t.has(await restarted.waitForEvent('voter'), { node: 'm2' })
  t.match(JSON.parse(await readFile(join(dataDir, 'member.json'), 'utf8')), {
    server: { urls: [`https://127.0.0.1:${moved.port}`] }
  })
})

t.test('a member restarted with its old token keeps a renewed cluster CA', async t => {
  const server = await startServer(t)
  const memberDir = new MemberDir(await temporaryDirectory(t))
  const token = await createJoinToken(server)
  await (await startVoter(t, `--data-dir=${memberDir.path}`, token)).stop()
  const ca = await readPair(locateMemberCas(serverMemberDir(server.dataDir)).cluster)
  const renewed = await reissueCa(ca!, new Date(Date.now() + 48 * 3_600_000))
  const member = (await readMemberFile(memberDir))!
  await writeMemberFile(memberDir, { ...member, server: { urls: [], ca: renewed } })

  await startJoiner(t, `--data-dir=${memberDir.path}`, token).waitForEvent('voter')
  t.equal((await readMemberFile(memberDir))?.server?.ca, renewed)
})

t.test('a member starts with the only etcd available, even if it has the next minor version', async t => {
  const server = await startServer(t)
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  await (await startVoter(t, dataDirFlag, await createJoinToken(server))).stop()

  const binDir = await temporaryDirectory(t)
  const { path: etcd, version: { major, minor } } = await selectBinary(await findTestEtcd())
  const next = `${major}.${minor + 1}.0`
  const script = `#!/bin/sh\ncase "$*" in *--version*) echo "etcd Version: ${next}" ;; *) exec ${etcd} "$@" ;; esac\n`
  await writeFile(join(binDir, 'etcd'), script, { mode: 0o755 })
  const environment = { PATH: binDir, XDG_CACHE_HOME: binDir, LOCKKEEPER_ETCD_BINARY: '' }
  const restarted = asJoiner(startCommand(t, ['join', '--json', dataDirFlag], environment))
  t.has(await restarted.waitForEvent('voter'), { members: 2 })
})

t.test('a member falls back to the last settings that worked, and tries the new ones at its next start', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const token = await createJoinToken(server)
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token)
  const original = await startVoter(t, `--data-dir=${dataDir}`, '--name=m3', token)
  await until('the configuration is saved', () => existsSync(join(dataDir, 'etcd.env')))
  await original.stop()
  t.match(await lockkeeper('settings', 'set', 'quota-backend-bytes=34359738368', `--data-dir=${server.dataDir}`),
    { code: 0 })

  // The limit on the address space leaves no room to map a database of that size.
  const limited = join(await temporaryDirectory(t), 'etcd')
  await writeFile(limited, `#!/bin/sh\nulimit -v 24000000\nexec ${await findTestEtcd()} "$@"\n`, { mode: 0o755 })
  const joiner = asJoiner(startCommand(t, ['join', '--json', `--data-dir=${dataDir}`], {
    LOCKKEEPER_ETCD_BINARY: limited
  }))
  await joiner.waitForEvent('voter')
  t.match(joiner.events('retrying'), [{ code: 'SettingsFailed', message: 'quota-backend-bytes=34359738368' }])
  await joiner.stop()

  await startVoter(t, `--data-dir=${dataDir}`)
  const member = await readMemberFile(new MemberDir(dataDir))
  t.has(member, { runningFlags: { 'quota-backend-bytes': '34359738368' }, failedFlags: undefined })
})
