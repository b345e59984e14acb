/** `lockkeeper join` with real etcds, killed at every point: it ends as one voter of the one cluster. */
import t from 'tap'
import { spawn, spawnSync } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  createBearerToken,
  lockkeeper,
  startJoiner,
  startServer,
  temporaryDirectory,
  startCommand
} from '../support/server.ts'
import type { Command, TestServer } from '../support/server.ts'
import { findEtcd } from '../../src/etcd/process/binary.ts'
import { readLocalMember } from '../../src/etcd/storage/local-member.ts'
import { createRawClient } from '../support/raw-client.ts'
import { zeroRootPage } from '../support/bbolt.ts'
import { findTestEtcd, startCluster, startMember } from '../support/etcd.ts'
import type { Teardown, TestMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createCa, issueCertificate } from '../../src/pki/certificates.ts'
import { writePair } from '../../src/pki/files.ts'
import { until } from '../support/until.ts'

interface Member { readonly id: string, readonly name: string, readonly role: string, readonly health: string }

async function joinToken ({ dataDir }: Pick<TestServer, 'dataDir'>, ...options: readonly string[]): Promise<string> {
  return (await lockkeeper('token', 'create', `--data-dir=${dataDir}`, ...options)).stdout.trim()
}

async function healthyVoters (server: TestServer, viewer: string, number: number): Promise<readonly Member[]> {
  return until(`there are ${number} healthy voters`, async () => {
    const { text } = await server.request('GET', '/v1beta1/etcd/members', viewer)
    const { members } = JSON.parse(text) as { members: Member[] }
    const areHealthy = members.every(({ role, health }) => role === 'voter' && health === 'healthy')
    return members.length === number && areHealthy && members
  })
}

/** Waits for the etcd of a killed joiner, which ends a moment after it. */
async function etcdIsGone (dataDir: string): Promise<void> {
  const file = join(dataDir, 'etcd.pid')
  if (!existsSync(file)) return
  const pid = Number(readFileSync(file, 'utf8').split(' ')[0])
  const isZombie = (): boolean => readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') Z ')
  await until('its etcd has ended', () => !existsSync(`/proc/${pid}`) || isZombie())
}

t.test('a joiner killed at any point, wiped or not, is one voter of the one cluster after its restart', async t => {
  const server = await startServer(t)
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  // A voter that loses its data can be replaced only beside two others.
  await startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token).waitForOutput(/is a voter now/)

  for (const point of ['asking', 'admitted', 'started', 'voter']) {
    for (const isWiped of [false, true]) {
      const dataDir = await temporaryDirectory(t)
      const args = ['--json', `--data-dir=${dataDir}`, '--name=m3', token]
      const first = startJoiner(t, ...args)
      await first.waitForOutput(new RegExp(`"kind":"${point}"`))
      first.signal('SIGKILL')
      await first.exited
      if (isWiped) {
        await etcdIsGone(dataDir)
        await rm(join(dataDir, 'etcd'), { recursive: true, force: true })
      }
      const second = startJoiner(t, ...args)
      await second.waitForOutput(/"kind":"voter"/)
      const names = (await healthyVoters(server, viewer, 3)).map(({ name }) => name).sort()
      t.same(names, ['lockkeeper', 'm2', 'm3'], `killed at ${point}${isWiped ? ', wiped' : ''}`)
      t.equal((await lockkeeper('leave', `--data-dir=${dataDir}`)).code, 0)
      t.equal(await second.exited, 0, second.output().slice(-1_000))
    }
  }
})

t.test('a joiner that is stopped before it is a voter keeps nobody else out', async t => {
  const server = await startServer(t)
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  for (const point of ['asking', 'admitted', 'started']) {
    const joiner = startJoiner(t, '--json', `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token)
    await joiner.waitForOutput(new RegExp(`"kind":"${point}"`))
    joiner.signal('SIGINT')
    await joiner.exited
    const [only] = await healthyVoters(server, viewer, 1)
    t.equal(only?.name, 'lockkeeper', `stopped at ${point}`)
  }

  const joiner = startJoiner(t, '--json', `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token)
  await joiner.waitForOutput(/"kind":"started"/)
  joiner.signal('SIGSTOP')
  await healthyVoters(server, viewer, 2)
  joiner.signal('SIGINT')
  joiner.signal('SIGCONT')
  await joiner.exited
  const [only] = await healthyVoters(server, viewer, 1)
  t.equal(only?.name, 'lockkeeper', 'stopped when it was a voter, and did not know it yet')
})

t.test('a member that leaves while its joiner hangs stays away when that wakes', async t => {
  const server = await startServer(t)
  const place = `--data-dir=${await temporaryDirectory(t)}`
  const joiner = startJoiner(t, place, '--name=m2', await joinToken(server))
  await joiner.waitForOutput(/is a voter now/)
  joiner.signal('SIGSTOP')
  t.equal((await lockkeeper('leave', place)).code, 0)
  joiner.signal('SIGCONT')
  t.equal(await joiner.exited, 0)
  t.equal((await healthyVoters(server, await createBearerToken(server, '--role=viewer'), 1)).length, 1)
})

t.test('a voter whose data is damaged says how it joins anew, and does so once, however often it is said', async t => {
  const server = await startServer(t)
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  const dataDir = await temporaryDirectory(t)
  await startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token).waitForOutput(/is a voter now/)
  const args = [`--data-dir=${dataDir}`, '--name=m3', token]
  const first = startJoiner(t, ...args)
  await first.waitForOutput(/is a voter now/)
  first.signal('SIGTERM')
  await first.exited
  const wal = join(dataDir, 'etcd', 'member', 'wal')
  const [file = ''] = (await readdir(wal)).filter(name => name.endsWith('.wal'))
  const log = await readFile(join(wal, file))
  log[200] = (log[200] ?? 0) ^ 1
  await writeFile(join(wal, file), log)

  const { code, stderr } = await lockkeeper('join', ...args)
  t.not(code, 0)
  const [, id = ''] = /--move-aside (\w+) TOKEN/.exec(stderr) ?? []
  const second = startJoiner(t, ...args, `--move-aside=${id}`)
  await second.waitForOutput(/is a voter now/)
  const ids = async (): Promise<string[]> => (await healthyVoters(server, viewer, 3)).map(member => member.id).sort()
  const before = await ids()
  second.signal('SIGTERM')
  await second.exited
  await startJoiner(t, ...args, `--move-aside=${id}`).waitForOutput(/is a voter now/)
  t.same(await ids(), before)
})

t.test('a member with its own certificates joins and leaves a cluster whose server has no CA to give', async t => {
  const certDir = await temporaryDirectory(t)
  const ca = await createCa('etcd')
  await writeFile(join(certDir, 'ca.crt'), ca.cert)
  for (const name of ['server', 'peer']) {
    const { cert, key } = await issueCertificate(ca, { commonName: name, names: ['127.0.0.1'], usages: ['server', 'client'] })
    await writeFile(join(certDir, `${name}.crt`), cert)
    await writeFile(join(certDir, `${name}.key`), key)
  }
  const tls = { ca: join(certDir, 'ca.crt'), cert: join(certDir, 'peer.crt'), key: join(certDir, 'peer.key') }
  const { first } = await startCluster(t, { tls })
  const server = await startServer(t, {
    flags: [
      `--etcd-endpoints=${first.clientUrl}`,
      `--etcd-ca=${tls.ca}`,
      `--etcd-cert=${tls.cert}`,
      `--etcd-key=${tls.key}`
    ]
  })
  const [token, place] = [await joinToken(server), `--data-dir=${await temporaryDirectory(t)}`]
  t.match(await lockkeeper('join', place, token), { code: 1, stderr: /does not have the key .* --cert-dir/ })
  const joiner = startJoiner(t, place, `--cert-dir=${certDir}`, token)
  await joiner.waitForOutput(/is a voter now, one of 2/)
  t.equal((await lockkeeper('leave', place)).code, 0)
  t.equal(await joiner.exited, 0)
})

t.test('a joiner whose certificates the cluster does not take says so, and keeps nobody else out', async t => {
  const server = await startServer(t)
  const [token, certDir] = [await joinToken(server), await temporaryDirectory(t)]
  const write = async (names: readonly string[]): Promise<void> => {
    const ca = await createCa('another')
    await writeFile(join(certDir, 'ca.crt'), ca.cert)
    for (const name of ['server', 'peer']) {
      const pair = await issueCertificate(ca, { commonName: name, names, usages: ['server', 'client'] })
      await writePair({ cert: join(certDir, `${name}.crt`), key: join(certDir, `${name}.key`) }, pair)
    }
  }
  const tryToJoin = async (): ReturnType<typeof lockkeeper> =>
    lockkeeper('join', `--data-dir=${join(certDir, 'm2')}`, `--cert-dir=${certDir}`, token)
  await write(['other.example'])
  t.match(await tryToJoin(), { code: 2, stderr: /peer\.crt does not name 127\.0\.0\.1/ })
  await write(['127.0.0.1'])
  const refused = await tryToJoin()
  t.match(refused, { code: 1, stderr: /https:\S+ does not take the certificate of this member, \S+peer\.crt/ })
  t.notMatch(refused.stdout, /let in/)
  await startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, token).waitForOutput(/is a voter now, one of 2/)
})

/** Starts etcd with the settings that `join` has written, as systemd does. */
async function startAsService (t: Teardown, envFile: string): Promise<ChildProcess> {
  const found = await findEtcd()
  if (!found.ok) throw new Error(found.message)
  const lines = (await readFile(envFile, 'utf8')).split('\n').filter(line => line.startsWith('ETCD_'))
  const settings = lines.map(line => [line.slice(0, line.indexOf('=')), line.slice(line.indexOf('=') + 1)])
  const etcd = spawn(found.etcd.path, { env: Object.fromEntries(settings) as NodeJS.ProcessEnv, stdio: 'ignore' })
  t.teardown(() => etcd.kill('SIGKILL'))
  return etcd
}

async function killAndWait (etcd: ChildProcess): Promise<void> {
  const ended = once(etcd, 'exit')
  etcd.kill('SIGKILL')
  await ended
}

t.test('an etcd that others start with the joiner\'s settings becomes a voter, also after a data loss', async t => {
  const server = await startServer(t)
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  const dataDir = await temporaryDirectory(t)
  await startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token).waitForOutput(/is a voter now/)
  const file = join(dataDir, 'etcd.env')
  for (const round of ['first', 'second']) {
    const joined = await lockkeeper('join', `--data-dir=${dataDir}`, '--name=m3', `--etcd-env-file=${file}`, token)
    t.equal(joined.code, 0, round)
    const etcd = await startAsService(t, file)
    await healthyVoters(server, viewer, 3)
    await killAndWait(etcd)
    await rm(join(dataDir, 'etcd'), { recursive: true })
  }
})

t.test('so does one whose host was off for so long, before it was a voter, that the server gave it up', async t => {
  const server = await startServer(t, { flags: ['--start-timeout=3s'] })
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  const dataDir = await temporaryDirectory(t)
  const file = join(dataDir, 'etcd.env')
  const args = ['join', `--data-dir=${dataDir}`, '--name=m2', `--etcd-env-file=${file}`, token]
  t.equal((await lockkeeper(...args)).code, 0)
  const etcd = await startAsService(t, file)
  await until('it has data', () => existsSync(join(dataDir, 'etcd', 'member', 'wal')))
  await killAndWait(etcd)
  await healthyVoters(server, viewer, 1)
  t.equal((await lockkeeper(...args)).code, 0)
  await startAsService(t, file)
  await healthyVoters(server, viewer, 2)
})

t.test('and one that had the cluster\'s data already', async t => {
  const { first } = await startCluster(t)
  const flags = [`--etcd-endpoints=${first.clientUrl}`, '--start-timeout=3s']
  const server = await startServer(t, { flags })
  const dataDir = await temporaryDirectory(t)
  const file = join(dataDir, 'etcd.env')
  const peerUrl = `--peer-url=${await freeUrl()}`
  const prepare = async (token: string): ReturnType<typeof lockkeeper> =>
    lockkeeper('join', `--data-dir=${dataDir}`, '--name=m2', peerUrl, `--etcd-env-file=${file}`, token)
  t.match(await prepare(await joinToken(server)), { code: 0 })
  // Without a server, it stays a learner.
  server.signal('SIGKILL')
  await server.exited
  const etcd = await startAsService(t, file)
  await until('it has the members', async () => (await readLocalMember(join(dataDir, 'etcd')))?.otherPeerUrls.length === 1)
  await killAndWait(etcd)
  // As on a disk that was full before etcd had told the others its name.
  const database = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await writeFile(database, (await readFile(database, 'latin1')).replaceAll('"name":"m2"', '"gone":"m2"'), 'latin1')
  t.equal(await readLocalMember(join(dataDir, 'etcd')), undefined)

  const next = await startServer(t, { flags, dataDir: server.dataDir })
  const viewer = await createBearerToken(next, '--role=viewer')
  await healthyVoters(next, viewer, 1)
  t.match(await prepare(await joinToken(next)), { code: 0 })
  await startAsService(t, file)
  await healthyVoters(next, viewer, 2)
})

t.test('one that is removed while its etcd runs joins anew if it was a learner; a voter stays out', async t => {
  const { first } = await startCluster(t)
  const flags = [`--etcd-endpoints=${first.clientUrl}`]
  const server = await startServer(t, { flags })
  const dataDir = await temporaryDirectory(t)
  const file = join(dataDir, 'etcd.env')
  const args = [`--data-dir=${dataDir}`, '--name=m2', `--peer-url=${await freeUrl()}`, `--etcd-env-file=${file}`]
  const prepare = async (): ReturnType<typeof lockkeeper> => lockkeeper('join', ...args, await joinToken(server))
  const etcd = createRawClient(t, first.clientUrl)
  const removeAndWait = async (running: ChildProcess): Promise<void> => {
    const ended = once(running, 'exit')
    const { id = '' } = (await etcd.list()).find(({ name }) => name === 'm2') ?? {}
    await until('it is removed', async () => etcd.remove(id).then(() => true, () => false))
    t.same(await ended, [0, null], 'so systemd sees no failure')
  }
  t.match(await prepare(), { code: 0 })
  // Without a server, it stays a learner.
  server.signal('SIGKILL')
  await server.exited
  const learner = await startAsService(t, file)
  await until('it has started', async () => (await etcd.list()).some(({ name }) => name === 'm2'))
  await removeAndWait(learner)

  const next = await startServer(t, { flags, dataDir: server.dataDir })
  t.match(await prepare(), { code: 0 })
  const voter = await startAsService(t, file)
  await healthyVoters(next, await createBearerToken(next, '--role=viewer'), 2)
  await removeAndWait(voter)
  t.match(await prepare(), { code: 2, stderr: /m2 has left its cluster, or was removed from it;.*--move-aside/ })
})

/** Lists everything below a directory with its modification time. */
async function listFiles (directory: string): Promise<string[]> {
  const names = (await readdir(directory, { recursive: true })).sort()
  return Promise.all(names.map(async name => `${name} ${(await stat(join(directory, name))).mtimeMs}`))
}

t.test('join leaves a voter with a zeroed root page untouched, and the suggested remedy works', async t => {
  const server = await startServer(t)
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  await startJoiner(t, '--json', `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token).waitForOutput(/"kind":"voter"/)
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const childArgs = ['join', `--data-dir=${dataDir}`, '--name=m3', token]
  const serviceArgs = [...childArgs, `--etcd-env-file=${envFile}`]
  t.match(await lockkeeper(...serviceArgs), { code: 0 })
  const etcd = await startAsService(t, envFile)
  const id = (await healthyVoters(server, viewer, 3)).find(({ name }) => name === 'm3')?.id ?? ''
  await killAndWait(etcd)
  const database = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await zeroRootPage(database)

  const before = await listFiles(dataDir)
  for (const args of [serviceArgs, childArgs]) {
    const stderr = new RegExp(`${database}: page \\d+ has an invalid header.*--move-aside ${id} `)
    t.match(await lockkeeper(...args), { code: 1, stderr })
    t.same(await listFiles(dataDir), before)
  }

  t.match(await lockkeeper(...serviceArgs, `--move-aside=${id}`), { code: 0 })
  await startAsService(t, envFile)
  t.notOk((await healthyVoters(server, viewer, 3)).some(member => member.id === id))
})

t.test('serve leaves a voter with a zeroed root page untouched, and the suggested remedy works', async t => {
  const first = await startServer(t)
  const { dataDir } = first
  const secondDir = await temporaryDirectory(t)
  const token = await joinToken(first, '--with-ca-keys')
  for (const [name, host] of [['m2', secondDir], ['m3', await temporaryDirectory(t)]] as const) {
    const joiner = startJoiner(t, '--json', `--data-dir=${join(host, 'members', name)}`, `--name=${name}`, token)
    await joiner.waitForOutput(/"kind":"voter"/)
  }
  first.signal('SIGTERM')
  await first.exited
  const database = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await zeroRootPage(database)

  const before = await listFiles(dataDir)
  const result = await lockkeeper('serve', `--data-dir=${dataDir}`, '--listen=127.0.0.1:0')
  t.match(result, { code: 1, stderr: `${database}: page` })
  t.same(await listFiles(dataDir), before)

  const [, from = '', to = '', args = ''] = /`mv (\S+) (\S+)`.*`lockkeeper join (.*) TOKEN`/.exec(result.stderr) ?? []
  await rename(from, to)
  const second = await startServer(t, { dataDir: secondDir })
  const joiner = startJoiner(t, '--json', ...args.split(' '), await joinToken(second, '--node=lockkeeper'))
  await joiner.waitForOutput(/"kind":"voter"/)
  const restarted = await startServer(t, { dataDir })
  await healthyVoters(restarted, await createBearerToken(restarted, '--role=viewer'), 3)
})

t.test('no data is upgraded to another minor version of etcd before the user names that etcd', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const joiner = startJoiner(t, `--data-dir=${dataDir}`, await joinToken(server))
  await joiner.waitForOutput(/is a voter now/)
  joiner.signal('SIGTERM')
  await joiner.exited
  await assertUpgradeRequiresOptIn(t, ['join', `--data-dir=${dataDir}`], /is a voter now, one of 2/)

  server.signal('SIGTERM')
  await server.exited
  await assertUpgradeRequiresOptIn(t, ['serve', '--listen=127.0.0.1:0', `--data-dir=${server.dataDir}`], /Ctrl-C stops/)
})

t.test('a voter whose etcd is killed ends with etcd\'s exit code, and is back after a restart', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const first = startJoiner(t, `--data-dir=${dataDir}`, '--name=m2', await joinToken(server))
  await first.waitForOutput(/is a voter now/)
  process.kill(Number(readFileSync(join(dataDir, 'etcd.pid'), 'utf8').split(' ')[0]), 'SIGKILL')
  t.equal(await first.exited, 137)
  await startJoiner(t, `--data-dir=${dataDir}`).waitForOutput(/is a voter now/)
})

t.test('a voter whose disk was reset to an older state, so that etcd panics, replaces itself', async t => {
  const server = await startServer(t)
  const [token, viewer] = [await joinToken(server), await createBearerToken(server, '--role=viewer')]
  const dataDir = await temporaryDirectory(t)
  await startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token).waitForOutput(/is a voter now/)
  const run = async (): Promise<ReturnType<typeof startJoiner>> => {
    const joiner = startJoiner(t, `--data-dir=${dataDir}`, '--name=m3', token)
    await joiner.waitForOutput(/is a voter now/)
    return joiner
  }
  const stop = async (joiner: ReturnType<typeof startJoiner>): Promise<void> => {
    joiner.signal('SIGTERM')
    await joiner.exited
  }
  await stop(await run())
  const [etcdDir, backup] = [join(dataDir, 'etcd'), join(dataDir, 'backup')]
  await cp(etcdDir, backup, { recursive: true })
  const second = await run()
  for (let entry = 0; entry < 5; entry++) await joinToken(server)
  const before = await healthyVoters(server, viewer, 3)
  await stop(second)
  await rm(etcdDir, { recursive: true })
  await cp(backup, etcdDir, { recursive: true })
  const third = await run()
  const after = await healthyVoters(server, viewer, 3)
  t.match(third.output(), /trying again: .*tocommit/)
  t.equal(after.filter(({ id }) => before.some(member => member.id === id)).length, 2, 'one of the three is new')
})

t.test('six joiners become voters while the server is killed and restarted; one restarts without it', async t => {
  const server = await startServer(t)
  const token = await joinToken(server)
  const joiners = await Promise.all(['a', 'b', 'c', 'd', 'e', 'f'].map(async name => {
    const place = `--data-dir=${await temporaryDirectory(t)}`
    return { place, joiner: startJoiner(t, place, `--name=${name}`, token) }
  }))
  await Promise.race(joiners.map(async ({ joiner }) => joiner.waitForOutput(/is a voter now/)))
  server.signal('SIGKILL')
  await server.exited
  const again = await startServer(t, server)
  await Promise.all(joiners.map(async ({ joiner }) => joiner.waitForOutput(/is a voter now/)))
  await healthyVoters(again, await createBearerToken(again, '--role=viewer'), 7)

  again.signal('SIGTERM')
  await again.exited
  const [first] = joiners
  first?.joiner.signal('SIGTERM')
  t.equal(await first?.joiner.exited, 0)
  await startJoiner(t, first?.place ?? '').waitForOutput(/is a voter now/)
})

t.test('a server first started for its own host alone moves to a reachable address, and lets others in', async t => {
  const first = await startServer(t)
  first.signal('SIGTERM')
  await first.exited
  const flags = [`--listen=:${first.port}`]
  const file = join(first.dataDir, 'etcd.json')
  const before = await readFile(file, 'utf8')
  const moved = await startServer(t, { ...first, flags })
  moved.signal('SIGTERM')
  await moved.exited
  // As if it had been killed between the change of the membership and its own note.
  await writeFile(file, before)
  const server = await startServer(t, { ...first, flags })
  const joiner = startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, await joinToken(server))
  await joiner.waitForOutput(/is a voter now/)
  const { stdout } = await lockkeeper('member', 'list', `--data-dir=${server.dataDir}`)
  t.equal(stdout.match(/ https:\/\/(?!127)/g)?.length, 2, stdout)
})

t.test('a first host that has lost its disk is let in again by a server that runs beside another member', async t => {
  const first = await startServer(t)
  const [other, another] = [await temporaryDirectory(t), await temporaryDirectory(t)]
  const token = await joinToken(first, '--with-ca-keys')
  for (const [name, dataDir] of [['m2', other], ['m3', another]] as const) {
    const joiner = startJoiner(t, `--data-dir=${join(dataDir, 'members', name)}`, `--name=${name}`, token)
    await joiner.waitForOutput(/is a voter now/)
  }
  const { peerUrl } = JSON.parse(await readFile(join(first.dataDir, 'etcd.json'), 'utf8')) as { peerUrl: string }
  first.signal('SIGTERM')
  await first.exited

  const second = await startServer(t, { dataDir: other })
  const place = `--data-dir=${await temporaryDirectory(t)}`
  const again = startJoiner(t, place, '--name=lockkeeper', `--peer-url=${peerUrl}`,
    // At once: without it the lost voter has to be silent for minutes.
    await joinToken(second, '--node=lockkeeper'))
  await again.waitForOutput(/is a voter now, one of 3 members/)
  const members = await healthyVoters(second, await createBearerToken(second, '--role=viewer'), 3)
  t.same(members.map(({ name }) => name).sort(), ['lockkeeper', 'm2', 'm3'])
})

t.test('a server that another cluster counts as its member lets nobody in until an operator has looked', async t => {
  const server = await startServer(t)
  const { peerUrl } = JSON.parse(await readFile(join(server.dataDir, 'etcd.json'), 'utf8')) as { peerUrl: string }
  const tls = {
    ca: join(server.dataDir, 'pki', 'etcd', 'ca.crt'),
    cert: join(server.dataDir, 'certs', 'etcd-peer.crt'),
    key: join(server.dataDir, 'certs', 'etcd-peer.key')
  }
  const strangerUrl = await freeUrl('https')
  const initialCluster = [`m2=${strangerUrl}`, `lockkeeper=${peerUrl}`]
  const stranger = await startMember(t, { name: 'm2', peerUrl: strangerUrl, initialCluster, tls })
  const status = async (): Promise<string> => (await lockkeeper('status', `--data-dir=${server.dataDir}`)).stdout
  const paused = await until('it is paused', async () => {
    const text = await status()
    return text.includes('paused') && text
  })
  t.match(paused, /paused by lockkeeper serve: \w+, a member of another cluster/)
  await stranger.stop()
  await lockkeeper('resume', `--data-dir=${server.dataDir}`)
  t.match(await status(), /The next controller that asks is let in/)
})

t.test('a voter without a leader says so, and is called a voter only when it has one', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const joiner = startJoiner(t, `--data-dir=${dataDir}`, await joinToken(server))
  await joiner.waitForOutput(/is a voter now/)
  joiner.signal('SIGTERM')
  await joiner.exited
  server.signal('SIGTERM')
  await server.exited
  const alone = startJoiner(t, `--data-dir=${dataDir}`)
  await alone.waitForOutput(/has no leader: most of the voters have to run/)
  t.notMatch(alone.output(), /is a voter now/)
  await startServer(t, { dataDir: server.dataDir })
  await alone.waitForOutput(/is a voter now, one of 2 members/)
})

t.test('data that others have run goes on as the same member, and that of another cluster is refused', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const third = cluster.members[2]!
  const place = `--data-dir=${third.dataDir}`
  const ids = async (): Promise<readonly string[]> => {
    const members = await createRawClient(t, cluster.first.clientUrl).list(true)
    return members.map(({ id }) => id).sort()
  }
  const before = await ids()
  t.match(await lockkeeper('join', place), { code: 2, stderr: /port \d+ is taken/ }, 'not while it runs')
  await third.stop()

  const stranger = await startServer(t)
  t.match(await lockkeeper('join', place, await joinToken(stranger)), {
    code: 2,
    stderr: /in another cluster .* than the token's .*--move-aside unknown TOKEN/
  })
  t.match(await lockkeeper('join', place, '--name=m9'), { code: 2, stderr: /has the data of m3 at http/ })

  const joiner = startJoiner(t, place)
  await joiner.waitForOutput(/found the data of m3, .*m3 is a voter now, one of 3 members/s)
  t.same(await ids(), before)
})

t.test('or is set aside when its user says so, and the host joins anew in the same place', async t => {
  const { first } = await startCluster(t)
  await first.stop()
  const token = await joinToken(await startServer(t))
  const place = `--data-dir=${first.dataDir}`
  const joiner = startJoiner(t, place, '--name=m9', '--move-aside=unknown', token)
  await joiner.waitForOutput(/m9 is a voter now, one of 2 members/)
  joiner.signal('SIGKILL')
  await joiner.exited
  await startJoiner(t, place, '--move-aside=unknown', token).waitForOutput(/m9 is a voter now, one of 2 members/)
})

t.test('a member whose cluster was restored from a backup without it says so, and how it joins anew', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const [first, second, third] = cluster.members as [TestMember, TestMember, TestMember]
  await Promise.all(cluster.members.map(async member => member.stop()))
  const initialCluster = [first.initialClusterEntry, second.initialClusterEntry]
  const extraArgs = ['--initial-cluster-token=restored']
  const restored = await Promise.all([first, second].map(async ({ name, peerUrl }) =>
    startMember(t, { name, peerUrl, initialCluster, extraArgs })))
  await Promise.all(restored.map(async member => member.ready()))

  const place = `--data-dir=${third.dataDir}`
  const refusal = {
    code: 1,
    stderr: /^lockkeeper: m3 belongs to the cluster \w+, but the others are now the .*--move-aside \w+ TOKEN/m
  }
  t.match(await lockkeeper('join', place), refusal)
  const withEnvFile = await lockkeeper('join', place, `--etcd-env-file=${third.dataDir}/env`)
  t.match(withEnvFile, refusal, 'also where somebody else starts its etcd')
})

t.test('but one other member that has begun a cluster of its own is no reason to stay away', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const [, second, third] = cluster.members as [TestMember, TestMember, TestMember]
  await Promise.all(cluster.members.map(async member => member.stop()))
  const stranger = await startMember(t, {
    name: second.name,
    peerUrl: second.peerUrl,
    initialCluster: [second.initialClusterEntry],
    extraArgs: ['--initial-cluster-token=anew']
  })
  await stranger.ready()
  t.match(await lockkeeper('join', `--data-dir=${third.dataDir}`, `--etcd-env-file=${third.dataDir}/env`), { code: 0 })
})

t.test('a member listens for clients where its user says, gRPC and HTTP apart, and remains a voter', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const [one, other, http] = await Promise.all([1, 2, 3].map(async () => freeUrl('https'))) as [string, string, string]
  const etcd = await findEtcd()
  // Older versions of etcd serve gRPC and HTTP on the same URLs only.
  const help = etcd.ok ? spawnSync(etcd.etcd.path, ['--help'], { encoding: 'utf8' }).stdout : ''
  const httpFlags = help.includes('--listen-client-http-urls') ? [`--listen-client-http-urls=${http}`] : []
  const flags = ['--', `--listen-client-urls=${one},${other}`, ...httpFlags]
  const joiner = startJoiner(t, `--data-dir=${dataDir}`, await joinToken(server), ...flags)
  await joiner.waitForOutput(new RegExp(`is a voter now.*clients reach it at ${one},${other}`))
  joiner.signal('SIGTERM')
  t.equal(await joiner.exited, 0)
  await startJoiner(t, `--data-dir=${dataDir}`, ...flags).waitForOutput(/is a voter now, one of 2 members/)
})

t.test('a member follows its server to another address when it is started with a new token', async t => {
  const { dataDir, signal, exited } = await startServer(t)
  const place = await temporaryDirectory(t)
  const first = startJoiner(t, `--data-dir=${place}`, '--name=m2', await joinToken({ dataDir }))
  await first.waitForOutput(/m2 is a voter now/)
  signal('SIGTERM')
  await exited
  const moved = await startServer(t, { dataDir })
  const token = await joinToken(moved)
  first.signal('SIGTERM')
  await first.exited
  await startJoiner(t, `--data-dir=${place}`, token).waitForOutput(/m2 is a voter now/)
  t.match(JSON.parse(await readFile(join(place, 'member.json'), 'utf8')), {
    server: { url: `https://127.0.0.1:${moved.port}` }
  })
})

t.test('a joiner says in one line why it does not join, and with its exit code whose fault it is', async t => {
  const server = await startServer(t)
  const [token, bearer] = [await joinToken(server), await createBearerToken(server)]
  const [dataDir, foreign] = [await temporaryDirectory(t), await temporaryDirectory(t)]
  await mkdir(join(foreign, 'etcd', 'member', 'wal'), { recursive: true })
  await writeFile(join(foreign, 'etcd', 'member', 'wal', '0-0.wal'), '')
  const free = `--peer-url=${await freeUrl('https')}`
  const table: ReadonlyArray<readonly [what: string, args: readonly string[], code: number, stderr: RegExp]> = [
    ['no token', [], 2, /a join token is needed/],
    ['two tokens', [token, token], 2, /one token is enough/],
    ['a bearer token', [bearer], 2, /this is a bearer token/],
    ['half a token', [token.slice(0, 100)], 2, /the join token is damaged/],
    ['a peer URL that is none', ['--peer-url=m2', token], 2, /--peer-url/],
    ['a peer URL without TLS', [`--peer-url=${await freeUrl('http')}`, token], 3, /BadPeerAddress: .*https/],
    ['a port that is taken', [`--peer-url=https://127.0.0.1:${server.port}`, token], 2, /port \d+ is taken/],
    ['an unreadable WAL', [`--data-dir=${foreign}`, token], 1, /no metadata record.*--move-aside unknown TOKEN/],
    ['a flag unknown to etcd', [free, token, '--', '--snapshot-cuont=5'], 2, /etcd does not take .*snapshot-cuont/],
    ['one that would begin a cluster', [free, token, '--', '--force-new-cluster'], 2, /it would begin another cluster/],
    ['a certificate that cannot be read', [`--cert-dir=${foreign}`, free, token], 2, /--trusted-ca-file: ENOENT/]
  ]
  await Promise.all(table.map(async ([what, args, code, stderr], number) => {
    const answer = await lockkeeper('join', `--data-dir=${dataDir}/${number}`, ...args)
    t.match(answer, { code, stderr }, what)
    t.match(answer.stderr, /^(lockkeeper|error): .*\n$/, 'in one line')
  }))
  await healthyVoters(server, await createBearerToken(server, '--role=viewer'), 1)
})
async function assertUpgradeRequiresOptIn (t: Teardown, args: readonly string[], running: RegExp): Promise<void> {
  const directory = await temporaryDirectory(t)
  const etcd = await findTestEtcd()
  const script = `#!/bin/sh\ncase "$*" in *--version*) echo "etcd Version: 3.99.0" ;; *) exec ${etcd} "$@" ;; esac\n`
  await writeFile(join(directory, 'etcd'), script, { mode: 0o755 })
  const start = (named: string): Command =>
    startCommand(t, args, { PATH: directory, XDG_CACHE_HOME: directory, LOCKKEEPER_ETCD_BINARY: named })
  const refused = start('')
  await refused.exited
  const advice = /of etcd 3\.\d+, .* to upgrade to 3\.99, start once with LOCKKEEPER_ETCD_BINARY=(\S+);/s
  const [, named = ''] = advice.exec(refused.output()) ?? []
  if (named === '') throw new Error(`it does not say how to upgrade: ${refused.output()}`)
  const upgraded = start(named)
  await upgraded.waitForOutput(running)
  upgraded.signal('SIGTERM')
  await upgraded.exited
  await start('').waitForOutput(running)
}
