/**
 * Joins a third member to clusters with every combination of TLS, authentication and reach. Follows any remedy that
 * the joiner prints, and then compares what an old and the new member do for the same clients.
 * Requires root, iproute2, curl, and Go to build etcd 3.5.
 */
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import type { Finding } from '../../../src/status/findings.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { buildEtcd } from '../../support/etcd-releases.ts'
import { createHosts } from '../../support/hosts.ts'
import type { Host } from '../../support/hosts.ts'
import { temporaryDirectory } from '../../support/server.ts'
import type { Command, Joiner } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import {
  curl, findRemedy, KEY, listClientOptions, listEtcdFlags, listServerFlags, populate, ROOT_LOGIN, VALUE, writePki
} from './their-etcd.ts'
import type { Setup } from './their-etcd.ts'

const SECURITIES = ['http', 'tls', 'mutual-tls'] as const
/** One for the clients' terms, and one for --peer-auto-tls. */
const MAX_REMEDIES = 2

const [first, second, newcomer, outsider] = await createHosts(t, 4) as [Host, Host, Host, Host]
const oldHosts = [first, second]
const pkiDir = await temporaryDirectory(t)
await writePki(pkiDir, oldHosts)
await writeFile(join(pkiDir, 'password'), ROOT_LOGIN.password)

const setups: Setup[] = SECURITIES.flatMap(clients => SECURITIES.flatMap(peers => [false, true].flatMap(hasAuth => {
  return (['network', 'loopback'] as const).map(reach => ({ clients, peers, hasAuth, reach }))
})))
setups.push(
  { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'plain-loopback' },
  { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'plain-loopback', isUnverified: true },
  { clients: 'tls', peers: 'http', hasAuth: true, reach: 'plain-loopback' },
  { clients: 'http', peers: 'http', hasAuth: false, reach: 'network', servesV2: true },
  { clients: 'mutual-tls', peers: 'mutual-tls', hasAuth: false, reach: 'network', servesV2: true }
)

/** Lockkeeper's defaults give both ports the same security, and no v2 API. */
function matchesDefaults ({ clients, peers, reach, servesV2 = false }: Setup): boolean {
  return clients === peers && clients !== 'tls' && reach !== 'plain-loopback' && !servesV2
}

for (const setup of setups) {
  const { clients, servesV2 = false } = setup
  t.test(Object.entries(setup).map(entry => entry.join('=')).join(' '), async t => {
    const binary = servesV2 ? await buildEtcd('3.5.33') : await findTestEtcd()
    const serverDir = await startTheirCluster(t, setup, binary)
    const token = await first.mustRun('token', 'create', `--data-dir=${serverDir}`)
    const memberDir = await temporaryDirectory(t)
    const { joiner, flags } = await joinFollowingRemedies(t, memberDir, token, binary)
    t.equal(flags.length === 0, matchesDefaults(setup), `the remedy is: ${flags.join(' ')}`)
    t.same(joiner.events('warning'), [])

    const expected = await sendRequests(setup, first)
    t.same(await sendRequests(setup, newcomer), expected)
    t.ok(Object.entries(expected).some(([request, outcome]) => request.startsWith('client') && outcome === 'served'))

    await checkDoctor(t, first, serverDir)
    await checkDoctor(t, newcomer, memberDir)
    if (clients !== 'http') {
      await rm(join(memberDir, 'pki', 'server.crt'))
      await newcomer.mustRun('member', 'sync', `--data-dir=${memberDir}`)
      t.same(await sendRequests(setup, newcomer), expected, 'after a renewal')
    }
    t.match(await newcomer.mustRun('leave', `--data-dir=${memberDir}`), 'left the cluster')
    t.notMatch(await first.mustRun('member', 'list', `--data-dir=${serverDir}`), newcomer.name)
  })
}

for (const [reach, warnings] of [['loopback', ['ClientTermsDiffer']], ['network', []]] as const) {
  t.test(`members that advertise the wildcard address, and listen on the ${reach} address`, async t => {
    const setup: Setup = { clients: 'http', peers: 'http', hasAuth: false, reach }
    const binary = await findTestEtcd()
    const serverDir = await startTheirCluster(t, setup, binary, '--advertise-client-urls=http://0.0.0.0:2379')
    const token = await first.mustRun('token', 'create', `--data-dir=${serverDir}`)
    const { joiner } = await joinFollowingRemedies(t, await temporaryDirectory(t), token, binary)
    t.same(joiner.events('warning').map(({ code }) => code), warnings)
    t.same(await sendRequests(setup, newcomer), await sendRequests(setup, first))
  })
}

/** Starts two members and a server, and returns the server's data directory. */
async function startTheirCluster (t: Test, setup: Setup, binary: string, ...etcdFlags: string[]): Promise<string> {
  const stop = new AbortController()
  const exits: Array<Promise<unknown>> = []
  for (const host of oldHosts) {
    const flags = [...listEtcdFlags(setup, host, oldHosts, pkiDir), `--data-dir=${await temporaryDirectory(t)}`]
    const command = [binary, ...flags, ...etcdFlags, '--log-outputs=/dev/null']
    exits.push(host.exec(command, stop.signal).catch(() => undefined))
  }
  t.teardown(async () => {
    stop.abort()
    await Promise.all(exits)
  })
  await until('their cluster takes writes', async () => populate(first.exec, setup, pkiDir))

  const serverDir = await temporaryDirectory(t)
  const flags = [`--data-dir=${serverDir}`, `--listen=${first.address}:9443`, ...listServerFlags(setup, pkiDir)]
  const server = stopAtTeardown(t, first.start(['serve', ...flags]))
  await server.waitForLog({ event: 'ready' })
  return serverDir
}

/** The hosts outlive each test, and so would their commands. */
function stopAtTeardown<T extends Command> (t: Test, command: T): T {
  t.teardown(async () => command.stop())
  return command
}

async function joinFollowingRemedies (
  t: Test, memberDir: string, token: string, binary: string
): Promise<{ readonly joiner: Joiner, readonly flags: readonly string[] }> {
  const flags: string[] = []
  for (let remedies = 0; ; remedies++) {
    const env = { LOCKKEEPER_TOKEN: token, LOCKKEEPER_ETCD_BINARY: binary }
    const joiner = stopAtTeardown(t, newcomer.startJoiner([`--data-dir=${memberDir}`, '--', ...flags], env))
    const hasJoined = await joiner.waitForEvent('voter').then(() => true, () => false)
    if (hasJoined) return { joiner, flags }
    const remedy = findRemedy(joiner.events('error')[0]?.message ?? '')
    if (remedy === undefined || remedies === MAX_REMEDIES) throw new Error(`cannot join:\n${joiner.output()}`)
    t.same(joiner.events('admitted'), [], 'the refusal precedes the admission')
    flags.push(...remedy)
  }
}

/** Sends the same requests as an outsider, a local user and a rightful client, with and without TLS. */
async function sendRequests (setup: Setup, member: Host): Promise<Record<string, string>> {
  const senders = [
    { name: 'outsider', host: outsider, address: member.address, isRightful: false },
    { name: 'local user', host: member, address: '127.0.0.1', isRightful: false },
    { name: 'client on the network', host: outsider, address: member.address, isRightful: true },
    { name: 'client on loopback', host: member, address: '127.0.0.1', isRightful: true }
  ]
  const outcomes: Record<string, string> = {}
  for (const { name, host, address, isRightful } of senders) {
    for (const scheme of ['http', 'https']) {
      const url = `${scheme}://${address}:2379`
      const options = isRightful ? listClientOptions(setup, pkiDir) : ['--insecure']
      const read = readKey(host, url, options, { logsIn: isRightful && setup.hasAuth })
      outcomes[`${name}, ${scheme}`] = await describeOutcome(read)
      outcomes[`v2 for ${name}, ${scheme}`] = await describeOutcome(curl(host.exec, `${url}/v2/keys`, options))
    }
  }
  return outcomes
}

async function readKey (
  { exec }: Host, url: string, options: readonly string[], { logsIn }: { readonly logsIn: boolean }
): Promise<void> {
  const login = logsIn ? await curl(exec, `${url}/v3/auth/authenticate`, options, ROOT_LOGIN) : '{}'
  const { token = '' } = JSON.parse(login) as { token?: string }
  const headers = logsIn ? ['--header', `Authorization: ${token}`] : []
  const response = await curl(exec, `${url}/v3/kv/range`, [...options, ...headers], { key: KEY })
  if (!response.includes(VALUE)) throw new Error(`the key is missing: ${response}`)
}

/** Which of curl's exit codes a failed handshake has depends on timing, so they are not told apart. */
async function describeOutcome (request: Promise<unknown>): Promise<string> {
  const CANNOT_CONNECT = 7
  return request.then(() => 'served', (error: unknown) => {
    return (error as { code?: unknown }).code === CANNOT_CONNECT ? 'not listening' : 'refused'
  })
}

async function checkDoctor (t: Test, host: Host, dataDir: string): Promise<void> {
  const output = await host.mustRun('doctor', '--json', `--data-dir=${dataDir}`)
  const { findings } = JSON.parse(output) as { findings: Finding[] }
  t.same(findings.filter(({ code }) => code === 'ClientTermsDiffer'), [], `doctor passes on ${host.name}`)
}
