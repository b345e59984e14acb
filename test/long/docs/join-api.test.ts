/**
 * Follows docs/join-api.md: runs its server commands and its controller as they are printed, apart from the addresses,
 * beside three etcd members. Requires root, iproute2, curl, jq and openssl.
 */
import { execFile } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { copyFile, mkdir, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Test } from 'tap'
import { findTestEtcd } from '../../support/etcd.ts'
import { REPO_ROOT } from '../../support/executable.ts'
import { createHosts } from '../../support/hosts.ts'
import type { Host } from '../../support/hosts.ts'
import { startStubServer } from '../../support/joiner.ts'
import { commandLine, temporaryDirectory } from '../../support/server.ts'
import type { Command, StatusOutput } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { curl, KEY, listClientOptions, listEtcdFlags, populate, VALUE, writePki } from '../attached/their-etcd.ts'
import type { Setup } from '../attached/their-etcd.ts'

const GUIDE = readFileSync(join(REPO_ROOT, 'docs', 'join-api.md'), 'utf8')

/** Returns the code block that starts with `firstLine`. */
function findBlock (firstLine: string): string {
  const blocks = [...GUIDE.matchAll(/^```\w*\n([^]*?)^```$/gm)].map(([, contents = '']) => contents)
  const block = blocks.find(contents => contents.startsWith(firstLine))
  if (block === undefined) throw new Error(`no code block in the guide starts with "${firstLine}"`)
  return block
}

interface Site {
  readonly scheme: 'http' | 'https'
  /** The working directory of every command. It has the programs and the cluster's certificates. */
  readonly directory: string
  readonly serverHost: Host
  readonly setup: Setup
}

/** Runs shell commands on a host. `programDir` comes first on the PATH. */
function startShell (site: Site, host: Host, script: string, programDir = site.directory): Command {
  // With a PID namespace, killing the command kills all of its descendants.
  const command = ['unshare', '--pid', '--kill-child', 'sh', '-ec', `cd ${site.directory}\n${script}`]
  return host.startProgram(command, { PATH: `${programDir}:${process.env['PATH'] ?? ''}` })
}

/** Starts the cluster of three members that the guide takes for granted. */
async function createSite (t: Test, scheme: Site['scheme'], members: readonly Host[]): Promise<Site> {
  const directory = await temporaryDirectory(t)
  const security = scheme === 'https' ? 'mutual-tls' : 'http'
  const setup: Setup = { clients: security, peers: security, hasAuth: false, reach: 'network' }
  await writePki(directory, members)
  await rename(join(directory, 'kubeadm'), join(directory, 'pki'))
  for (const [name, path] of Object.entries({ client: 'pki/client', etcd: 'pki/etcd/peer' })) {
    await copyFile(join(directory, `${name}.pem`), join(directory, `${path}.crt`))
    await copyFile(join(directory, `${name}-key.pem`), join(directory, `${path}.key`))
  }
  await symlink(await findTestEtcd(), join(directory, 'etcd'))
  await writeProgram(join(directory, 'lockkeeper'), `exec ${commandLine([]).join(' ')} "$@"`)
  await writeFile(join(directory, 'controller.sh'), findBlock('#!/bin/sh'))

  const site = { scheme, directory, serverHost: members[0]!, setup }
  for (const host of members) {
    startShell(site, host, `etcd --data-dir=/var/lib/etcd ${listEtcdFlags(setup, host, members, directory).join(' ')}`)
  }
  await until('the cluster takes writes', async () => populate(site.serverHost.exec, setup, directory))
  return site
}

async function writeProgram (path: string, script: string): Promise<void> {
  await writeFile(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 })
}

async function startServer (site: Site, omittedOption = ''): Promise<Command> {
  const block = findBlock(`# Beside an etcd ${site.scheme === 'https' ? 'with' : 'without'} TLS`)
  const server = startShell(site, site.serverHost, block.replace(omittedOption, ''))
  await waitForOutput(server, toSiteAddress(site, findBlock('  API')))
  return server
}

function toSiteAddress ({ serverHost }: Site, text: string): string {
  return text.replace('10.0.0.1', serverHost.address)
}

async function waitForOutput (command: Command, text: string): Promise<void> {
  await command.waitFor(text, () => command.output().includes(text) || undefined)
}

function controllerPath (host: Host, ...parts: readonly string[]): string {
  return join(host.varLibDir, 'controller', ...parts)
}

/** Gives the hosts the API's CA and a new token. Returns the token. */
async function provision (site: Site, hosts: readonly Host[]): Promise<string> {
  const command = startShell(site, site.serverHost, findBlock('# On the server\'s host'))
  if (await command.exited !== 0) throw new Error(command.output())
  for (const host of hosts) {
    await mkdir(controllerPath(host), { recursive: true })
    await copyFile(join(site.serverHost.varLibDir, 'lockkeeper/pki/ca.crt'), controllerPath(host, 'api-ca.crt'))
    await writeFile(controllerPath(host, 'token'), command.stdout())
  }
  return command.stdout().trim()
}

function buildControllerCommand (site: Site, host: Host, address = host.address): string {
  return toSiteAddress(site, findBlock('# On each new host'))
    .replace('NAME=m2', `NAME=${host.name}`)
    .replaceAll('https://10.0.0.2', `${site.scheme}://${address}`)
}

function startController (site: Site, host: Host, programDir?: string): Command {
  return startShell(site, host, buildControllerCommand(site, host), programDir)
}

async function readStatus ({ serverHost }: Site): Promise<StatusOutput> {
  return JSON.parse(await serverHost.mustRun('status', '--json')) as StatusOutput
}

async function listMemberIds (site: Site, host: Host): Promise<string[]> {
  return (await readStatus(site)).members.filter(({ name }) => name === host.name).map(({ id }) => id)
}

/** Waits for a linearizable read of the cluster's key, which only a voter of that cluster can serve. */
async function waitForVoter ({ scheme, setup, directory }: Site, host: Host): Promise<void> {
  const url = `${scheme}://${host.address}:2379/v3/kv/range`
  await until(`${host.name} is a voter`, async () => {
    return (await curl(host.exec, url, listClientOptions(setup, directory), { key: KEY })).includes(VALUE)
  })
}

function hasWal (host: Host): boolean {
  const walDir = controllerPath(host, 'data/member/wal')
  return existsSync(walDir) && readdirSync(walDir).some(name => name.endsWith('.wal'))
}

for (const scheme of ['http', 'https'] as const) {
  t.test(`with ${scheme} peers`, async t => {
    const hosts = await createHosts(t, 7)
    const joiners = hosts.slice(3)
    const [subject, other] = joiners as [Host, Host]
    const site = await createSite(t, scheme, hosts.slice(0, 3))
    let server = await startServer(site)
    const controllers = new Map<Host, Command>()
    const run = (host: Host, programDir?: string): Command => {
      const controller = startController(site, host, programDir)
      controllers.set(host, controller)
      return controller
    }
    const kill = async (host: Host) => controllers.get(host)!.stop('SIGKILL')

    await t.test('a revoked token ends the controller with the reason', async t => {
      await site.serverHost.mustRun('token', 'revoke', await provision(site, [subject]))
      const controller = run(subject)
      t.equal(await controller.exited, 1)
      t.equal(controller.output(), '401 Unauthorized: the token is invalid, expired or revoked\n')
      t.notOk(existsSync(controllerPath(subject, 'data')))
    })

    await t.test('a copied peer URL ends the controller, and status shows why', async t => {
      await provision(site, joiners)
      const controller = startShell(site, subject, buildControllerCommand(site, subject, site.serverHost.address))
      t.equal(await controller.exited, 1)
      t.match(controller.output(), /^409 PeerURLInUse/)
      const refusal = await until('status shows it', async () => {
        return (await readStatus(site)).admission.findings.find(({ code }) => code === 'JoinerRefused')
      })
      t.match(refusal.message, subject.name)
    })

    await t.test('four controllers that start at once become voters', async t => {
      for (const host of joiners) run(host)
      for (const host of joiners) await waitForVoter(site, host)
      const { members, admission } = await readStatus(site)
      t.same(members.map(({ role }) => role), hosts.map(() => 'voter'))
      t.same(admission.findings.filter(({ code }) => code === 'JoinerRefused'), [])
    })

    await t.test('a controller with a WAL needs neither a server nor a token', async t => {
      const before = await listMemberIds(site, subject)
      await server.stop('SIGKILL')
      await kill(subject)
      await rm(controllerPath(subject, 'token'))
      run(subject)
      await waitForVoter(site, subject)
      t.same(await listMemberIds(site, subject), before)
    })

    await t.test('a voter that has lost its data waits for a server, and replaces its member', async t => {
      const [oldId] = await listMemberIds(site, other)
      await kill(other)
      await rm(controllerPath(other, 'data'), { recursive: true })
      await waitForOutput(run(other), 'curl: (7)')
      server = await startServer(site)
      await waitForVoter(site, other)
      t.same((await listMemberIds(site, other)).map(id => id === oldId), [false])
    })

    await t.test('a controller that is killed after its 200, and after etcd has started, is one member', async t => {
      for (const host of [subject, other]) {
        await site.serverHost.mustRun('member', 'remove', host.name, '--yes')
        await kill(host)
        await rename(controllerPath(host, 'data'), controllerPath(host, 'data.old'))
      }
      await provision(site, [subject])
      const slowEtcdDir = await temporaryDirectory(t)
      await writeProgram(join(slowEtcdDir, 'etcd'), 'echo etcd is about to start; exec sleep infinity')
      await waitForOutput(run(subject, slowEtcdDir), 'etcd is about to start')
      await kill(subject)
      const admitted = await listMemberIds(site, subject)
      t.equal(admitted.length, 1)
      await waitForOutput(run(other), '503 JoinInProgress')

      run(subject)
      await until('etcd has written its WAL', () => hasWal(subject))
      await kill(subject)
      run(subject)
      for (const host of [subject, other]) await waitForVoter(site, host)
      t.same(await listMemberIds(site, subject), admitted)
      t.equal((await readStatus(site)).members.length, hosts.length)
    })
  })
}

t.test('a controller that could get no certificate stops before it is admitted', async t => {
  const hosts = await createHosts(t, 4)
  const site = await createSite(t, 'https', hosts.slice(0, 3))
  await startServer(site, '--pki-dir pki')
  await provision(site, hosts.slice(3))
  const controller = startController(site, hosts[3]!)
  await waitForOutput(controller, '--pki-dir')
  t.equal(await controller.exited, 1)
  t.equal((await readStatus(site)).members.length, 3)
})

t.test('the controller repeats its request after each error of a proxy, and stops at its refusal', async t => {
  const { token } = await startStubServer(t, [
    [503, { reason: 'Paused', detail: 'upgrade' }, { 'retry-after': '1' }],
    [408, ''],
    [429, { message: 'slow down' }, { 'Retry-After': 'Sat, 02 Jan 2027 12:00:00 GMT' }],
    [502, '<html>Bad Gateway</html>'],
    [503, 'no available server'],
    [504, '504 Gateway Timeout'],
    [403, '<html>Forbidden</html>']
  ])
  const directory = await temporaryDirectory(t)
  await writeFile(join(directory, 'api-ca.crt'), token.ca)
  await writeFile(join(directory, 'token'), token.bearer)
  const urls = { API: token.server, PEER_URL: 'http://127.0.0.1:1', CLIENT_URL: 'http://127.0.0.1:2' }
  const env = { PATH: process.env['PATH'], NAME: 'm2', DIR: directory, ...urls }
  const proxyLines = [408, 429, 502, 503, 504, 403].map(status => `${status} without a reason, possibly from a proxy\n`)
  await t.rejects(promisify(execFile)('sh', ['-c', findBlock('#!/bin/sh')], { env }), {
    code: 1,
    stderr: `503 Paused: upgrade\n${proxyLines.join('')}`
  })
})
