/** Runs a control plane from the packed package, in an empty project: two replicas, and four controllers. */
import { execFile } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import ts from 'typescript'
import { VERSION } from '../../../src/lib/version.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { lockkeeper, startProcess, temporaryDirectory } from '../../support/server.ts'
import type { Command } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { startTlsCluster } from './fixtures.ts'

const ROOT = join(import.meta.dirname, '..', '..', '..')
const JOINS_TIMEOUT_MS = 240_000
const LEAVE_ON_SIGNAL = 'process.once("SIGHUP", () => member.leave())\nawait member.closed'

/** Runs npm without tap's loader, and without the settings that `npm run` passes on. */
async function npm (cwd: string, ...args: string[]): Promise<void> {
  const variables = Object.entries(process.env).filter(([name]) => !/^(NODE_OPTIONS|npm_(?!config_reg))/.test(name))
  await promisify(execFile)('npm', args, { cwd, env: Object.fromEntries(variables) })
}

/** Installs the package, and compiles its examples. The controller also leaves at SIGHUP. */
async function createProject (project: string): Promise<void> {
  await npm(ROOT, 'run', 'build')
  // `prepack` would delete the `dist/` that other tests run.
  await npm(ROOT, 'pack', '--ignore-scripts', '--pack-destination', project)
  await writeFile(join(project, 'package.json'), '{ "type": "module" }')
  await npm(project, 'install', '--no-audit', 'fastify', `./lockkeeper-${VERSION}.tgz`)
  const compilerOptions = { module: ts.ModuleKind.ESNext, target: ts.ScriptTarget.ES2022 }
  for (const name of ['server', 'controller']) {
    const source = await readFile(join(project, 'node_modules/lockkeeper/examples', `${name}.ts`), 'utf8')
    const { outputText } = ts.transpileModule(source, { compilerOptions })
    await writeFile(join(project, `${name}.js`), outputText.replace('await member.closed', LEAVE_ON_SIGNAL))
  }
}

/** A process that has exited may remain as a zombie, without a command line, if nothing reaps it. */
function isRunning (pid: number): boolean {
  return existsSync(`/proc/${pid}`) && readFileSync(`/proc/${pid}/cmdline`, 'utf8') !== ''
}

await t.test('four controllers join at once through two replicas, and each ends as the guide says', async t => {
  const project = await temporaryDirectory(t)
  await createProject(project)
  const { pkiDir, api, endpoints, raw, flags } = await startTlsCluster(t)
  const common = { NODE_OPTIONS: '', JOIN_SECRET: 'secret', LOCKKEEPER_ETCD_BINARY: await findTestEtcd() }
  const start = (file: string, env: object): Command =>
    startProcess(t, [process.execPath, join(project, file)], { ...common, ...env }, 'SIGTERM')
  const listNames = async (): Promise<string[]> => (await raw.list(true)).map(({ name }) => name).sort()

  const urls = [new URL(await freeUrl('https')), new URL(await freeUrl('https'))]
  const replicas = urls.map(({ hostname: HOST, port: PORT }) => start('server.js', {
    HOST, PORT, API_CERT: api.cert, API_KEY: api.key, PKI_DIR: pkiDir, ENDPOINTS: endpoints[0]
  }))
  await until('both replicas listen', () => replicas.every(replica => replica.stdout().includes('listening')))

  async function startController (NAME: string, servers: readonly URL[]) {
    const API_URL = servers.map(({ origin }) => `${origin}/etcd`).join()
    const env = { NAME, API_URL, API_CA: api.ca, PEER_URL: await freeUrl('https'), DATA_DIR: join(project, NAME) }
    const readEtcdPid = (): number => parseInt(readFileSync(join(env.DATA_DIR, 'etcd.pid'), 'utf8'))
    return { ...start('controller.js', env), env, readEtcdPid }
  }
  const awaitVoter = async (controller: Command): Promise<unknown> =>
    controller.waitFor('its promotion', () => /is a voter/.exec(controller.stdout()) ?? undefined)
  const controllers = await Promise.all([
    startController('killed', urls), startController('leaver', urls.toReversed()),
    startController('removed', urls), startController('stayer', urls.toReversed())
  ])
  const [killed, leaver, removed, stayer] = controllers
  let mostLearners = 0
  await until('there are five voters', async () => {
    const members = await raw.list(true)
    const learners = members.filter(({ isLearner }) => isLearner).length
    mostLearners = Math.max(mostLearners, learners)
    return members.length === 5 && learners === 0
  }, JOINS_TIMEOUT_MS)
  await Promise.all(controllers.map(awaitVoter))
  t.equal(mostLearners, 1)
  for (const replica of replicas) t.match(replica.stdout(), '/v1beta1/etcd/members"', 'each replica has had joins')
  const etcdPids = controllers.map(controller => controller.readEtcdPid())

  const killedPid = killed.readEtcdPid()
  await killed.stop('SIGKILL')
  await until('the etcd of the killed controller has exited', () => !isRunning(killedPid))
  const restarted = start('controller.js', { ...killed.env, JOIN_SECRET: '' })
  await awaitVoter(restarted)
  t.equal(/member \w+/.exec(restarted.stdout())?.[0], /member \w+(?= is a voter)/.exec(killed.stdout())?.[0])

  t.equal(await leaver.stop('SIGHUP'), 0, 'the one that leaves exits by itself')
  t.same(await listNames(), ['killed', 'm1', 'removed', 'stayer'])

  t.match(await lockkeeper('member', 'remove', 'removed', '--yes', ...flags), { code: 0 })
  t.equal(await removed.exited, 1)
  t.match(removed.output(), /MembershipError: removed left its cluster.*code: 'MemberRemoved'/s)
  const again = start('controller.js', removed.env)
  t.equal(await again.exited, 1, 'and does not come back')
  t.match(again.output(), /code: 'MemberRemoved'/)

  t.equal(await stayer.stop(), 0)
  t.same(await listNames(), ['killed', 'm1', 'stayer'])
  t.same(etcdPids.filter(isRunning), [])
})
