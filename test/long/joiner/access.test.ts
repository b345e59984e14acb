/** Joins and adopts members beside another tool's etcd, which rejects some certificates or uses no TLS. */
import { rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { stringify } from 'yaml'
import { dial } from '../../../src/lib/dial.ts'
import { replaceHost, urlPort } from '../../../src/lib/net.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../../src/pki/certificates.ts'
import { writePair } from '../../../src/pki/files.ts'
import { findTestEtcd, startMember } from '../../support/etcd.ts'
import type { MemberOptions } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import {
  createJoinToken, lockkeeper, runJoin, startCommand, startJoiner, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import { until } from '../../support/until.ts'

const ALLOWED_NAME = 'lockkeeper-member'
const RESTRICTION = `--peer-cert-allowed-cn=${ALLOWED_NAME}`
const LIFTED = '--peer-cert-allowed-cn='
const etcd = await findTestEtcd()

/** Writes a CA and a member's certificate. The directory works as --pki-dir and as --cert-dir. */
async function createPki (t: Test) {
  const pkiDir = await temporaryDirectory(t)
  const pair = (name: string) => ({ cert: join(pkiDir, `${name}.crt`), key: join(pkiDir, `${name}.key`) })
  const ca = await createCa('their-ca')
  const leaf = await issueCertificate(ca, { ...MEMBER_PROFILE, commonName: ALLOWED_NAME, names: ['127.0.0.1'] })
  await writePair(pair('ca'), ca)
  for (const name of ['server', 'peer']) await writePair(pair(name), leaf)
  const tls = { ca: pair('ca').cert, ...pair('peer') }
  const serverFlags = [`--etcd-ca=${tls.ca}`, `--etcd-cert=${tls.cert}`, `--etcd-key=${tls.key}`, `--pki-dir=${pkiDir}`]
  return { pkiDir, ca, pair, tls, serverFlags }
}

/** Returns a program that runs a shell command in place of etcd. */
async function wrapEtcd (t: Test, command: string): Promise<string> {
  const path = join(await temporaryDirectory(t), 'wrapper')
  await writeFile(path, `#!/bin/sh\n${command}\n`, { mode: 0o755 })
  return path
}

/** Returns the options of a member whose flags, and one restriction, are all in a YAML file. */
async function configureByFile (t: Test, tls: MemberOptions['tls'], program: string): Promise<MemberOptions> {
  const directory = await temporaryDirectory(t)
  const [peerUrl, clientUrl] = [await freeUrl('https'), await freeUrl('https')]
  const files = { 'cert-file': tls?.cert, 'key-file': tls?.key, 'trusted-ca-file': tls?.ca, 'client-cert-auth': true }
  await writeFile(join(directory, 'etcd.yaml'), stringify({
    'name': 'e1',
    'data-dir': join(directory, 'data'),
    'listen-peer-urls': peerUrl,
    'initial-advertise-peer-urls': peerUrl,
    'listen-client-urls': clientUrl,
    'advertise-client-urls': clientUrl,
    'client-transport-security': files,
    'peer-transport-security': { ...files, 'allowed-cn': [ALLOWED_NAME] }
  }, { aliasDuplicateObjects: false }))
  const binary = await wrapEtcd(t, `exec ${program} --config-file=${directory}/etcd.yaml`)
  return { name: 'e1', peerUrl, clientUrl, binary }
}

/** Returns a path of etcd under which no server recognizes its process, as if it ran on another host. */
async function disguiseEtcd (t: Test): Promise<string> {
  const path = join(await temporaryDirectory(t), 'database')
  await symlink(etcd, path)
  return path
}

async function listJoinArgs (t: Test, server: { readonly dataDir: string }): Promise<string[]> {
  return [await createJoinToken(server), '--name=ours', `--data-dir=${await temporaryDirectory(t)}`]
}

t.test('`serve` finds a restriction in the environment, even if it starts before etcd', async t => {
  const { tls, serverFlags } = await createPki(t)
  const clientUrl = await freeUrl('https')
  const dataDir = await temporaryDirectory(t)
  const listen = `--listen=127.0.0.1:${urlPort(await freeUrl('https'))}`
  const server = startCommand(t, ['serve', listen, `--data-dir=${dataDir}`, `--etcd-endpoints=${clientUrl}`,
    ...serverFlags])
  await server.waitForLog({ event: 'ready' })
  const binary = await wrapEtcd(t, `ETCD_PEER_CERT_ALLOWED_CN=${ALLOWED_NAME} exec ${etcd} "$@"`)
  await (await startMember(t, { name: 'theirs', tls, clientUrl, binary })).ready()
  await server.waitForLog({ event: 'access-flags-recorded' })

  const args = await listJoinArgs(t, { dataDir })
  t.match(await runJoin('--check', ...args), { errorCode: 'AccessFlagsDiffer', stdout: RESTRICTION })
  await startVoter(t, ...args, '--', RESTRICTION)
})

t.test('`serve` finds a restriction in a YAML file', async t => {
  const { tls, serverFlags } = await createPki(t)
  const theirs = await startMember(t, await configureByFile(t, tls, etcd))
  await theirs.ready()
  const server = await startServer(t, { flags: [`--etcd-endpoints=${theirs.clientUrl}`, ...serverFlags] })
  t.match(await runJoin(...await listJoinArgs(t, server)), { errorCode: 'AccessFlagsDiffer', stdout: RESTRICTION })
})

t.test('if no flags can be read, joins are refused until an operator has decided for the cluster', async t => {
  const { tls, serverFlags } = await createPki(t)
  const theirs = await startMember(t, await configureByFile(t, tls, await disguiseEtcd(t)))
  await theirs.ready()
  const server = await startServer(t, { flags: [`--etcd-endpoints=${theirs.clientUrl}`, ...serverFlags] })
  const args = await listJoinArgs(t, server)
  const refusal = await runJoin(...args)
  t.match(refusal, { code: 2, errorCode: 'AccessFlagsUnknown', stdout: 'settings set required-access-flags=none' })
  t.notMatch(refusal.stdout, '"admitted"')

  async function decide (value: string, errorCode: string | undefined): Promise<void> {
    const set = await lockkeeper('settings', 'set', `required-access-flags=${value}`, `--data-dir=${server.dataDir}`)
    t.equal(set.code, 0)
    await until('the joiner follows', async () => (await runJoin('--check', ...args)).errorCode === errorCode)
  }
  await decide('none', undefined)
  await decide('peer-cert-allowed-cn', 'AccessFlagsDiffer')
  await startVoter(t, ...args, '--', RESTRICTION)
})

/** Joins a member and stops it. `disown` then leaves only etcd's data, as if another tool had run the member. */
async function createStoppedMember (t: Test, server: { readonly dataDir: string }, ...args: readonly string[]) {
  const memberDir = new MemberDir(await temporaryDirectory(t))
  const dataDirFlag = `--data-dir=${memberDir.path}`
  const joiner = await startVoter(t, await createJoinToken(server), '--name=ours', dataDirFlag, ...args)
  await joiner.stop()
  await rm(memberDir.stateFile)
  async function disown (): Promise<void> {
    for (const path of [memberDir.stateFile, memberDir.lastGoodFile]) await rm(path, { force: true })
  }
  return { memberDir, dataDirFlag, disown }
}

t.test('a plain HTTP member with a host name does not start on all interfaces', async t => {
  const theirs = await startMember(t, { name: 'theirs' })
  await theirs.ready()
  const server = await startServer(t, { flags: [`--etcd-endpoints=${theirs.clientUrl}`] })
  const [peerUrl, clientUrl] = [await freeUrl('http'), await freeUrl('http')]
  const listenFlags = [`--listen-peer-urls=${peerUrl}`, `--listen-client-urls=${clientUrl}`]
  const { dataDirFlag, disown } =
    await createStoppedMember(t, server, `--peer-url=${replaceHost(peerUrl, 'localhost')}`, '--', ...listenFlags)

  const restarted = await startVoter(t, dataDirFlag)
  t.equal((await dial(replaceHost(peerUrl, '127.0.0.2'), 1_000)).port, 'closed', 'without only its state file')
  await restarted.stop()

  await disown()
  const adoption = startJoiner(t, dataDirFlag)
  t.match(await adoption.waitForEvent('error'), { code: 'AccessFlagsDiffer', message: '--listen-peer-urls=' })
  await adoption.exited
  await startVoter(t, dataDirFlag, '--', ...listenFlags)
})

t.test('a member is not adopted with a quota that its database exceeds', async t => {
  const theirs = await startMember(t, { name: 'theirs' })
  await theirs.ready()
  const server = await startServer(t, { flags: [`--etcd-endpoints=${theirs.clientUrl}`] })
  const { dataDirFlag, disown } = await createStoppedMember(t, server)
  await disown()
  t.match(await runJoin(dataDirFlag, '--', '--quota-backend-bytes=1000'), { errorCode: 'QuotaTooSmall' })
  await startVoter(t, dataDirFlag, '--', '--quota-backend-bytes=8589934592')
})

t.test('neither an adoption without a server nor a restart drops a restriction', async t => {
  const { pkiDir, tls, serverFlags } = await createPki(t)
  const theirs = await startMember(t, { name: 'theirs', tls, extraArgs: [RESTRICTION] })
  await theirs.ready()
  const server = await startServer(t, { flags: [`--etcd-endpoints=${theirs.clientUrl}`, ...serverFlags] })
  const certDirFlag = `--cert-dir=${pkiDir}`
  const { memberDir, dataDirFlag, disown } = await createStoppedMember(t, server, certDirFlag, '--', RESTRICTION)
  await disown()
  const adoption = startJoiner(t, dataDirFlag, certDirFlag)
  t.match(await adoption.waitForEvent('error'), { code: 'AccessFlagsDiffer', message: RESTRICTION })
  await adoption.exited

  for (const [flags, expected] of [[[RESTRICTION], ALLOWED_NAME], [[], ALLOWED_NAME], [[LIFTED], '']] as const) {
    await (await startVoter(t, dataDirFlag, certDirFlag, '--', ...flags)).stop()
    const { runningFlags } = await readMemberFile(memberDir) ?? {}
    t.equal(runningFlags?.['peer-cert-allowed-cn'], expected, `with ${flags.join() || 'no flag'}`)
  }
})

t.test('a member joins with separate certificates for serving and for connecting', async t => {
  const { pkiDir, ca, pair, tls, serverFlags } = await createPki(t)
  const theirs = await startMember(t, { name: 'theirs', tls })
  await theirs.ready()
  const server = await startServer(t, { flags: [`--etcd-endpoints=${theirs.clientUrl}`, ...serverFlags] })
  const flags: string[] = []
  for (const [usage, prefix] of [['server', 'peer-'], ['client', 'peer-client-']] as const) {
    const files = pair(`only-${usage}`)
    await writePair(files, await issueCertificate(ca, { commonName: usage, names: ['127.0.0.1'], usages: [usage] }))
    flags.push(`--${prefix}cert-file=${files.cert}`, `--${prefix}key-file=${files.key}`)
  }
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  await startVoter(t, await createJoinToken(server), '--name=ours', dataDirFlag, `--cert-dir=${pkiDir}`, '--', ...flags)
  t.match(await lockkeeper('leave', dataDirFlag), { code: 0 })
})
