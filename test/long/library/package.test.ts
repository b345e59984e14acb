/** Uses the package as others get it: packed or from git, in an empty project outside the checkout. */
import { execFile } from 'node:child_process'
import { cp, mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { VERSION } from '../../../src/lib/version.ts'
import { findTestEtcd, startCluster } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { startProcess, temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { startTlsCluster } from './fixtures.ts'

const ROOT = join(import.meta.dirname, '..', '..', '..')
/** `node_modules/.bin/tsc` may belong to either of the two installed compilers. */
const TSC = join(ROOT, 'node_modules/typescript/bin/tsc')
const JOINS_TIMEOUT_MS = 240_000
const MAX_ERROR_LENGTH = 3_000
/** The oldest line that etcd3 accepts. It lacks the hook that Lockkeeper's TLS credentials need. */
const OTHER_GRPC = '@grpc/grpc-js@1.8.22'
/** Without tap's loader, and without the settings that `npm run` passes on. */
const ENV = {
  ...Object.fromEntries(Object.entries(process.env)
    .filter(([name]) => !/^(NODE_OPTIONS|npm_(?!config_reg))/.test(name))),
  // tap's `test-env` removes it, but npm needs it for a mirror of the registry that has a private CA.
  NODE_EXTRA_CA_CERTS: process.env['SSL_CERT_FILE']
}

async function run (cwd: string, file: string, ...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(file, args, { cwd, env: ENV }).catch((error: unknown) => {
    const { message, stdout } = error as Error & { stdout: string }
    throw new Error(`${message}\n${stdout}`)
  })
  return stdout
}

t.test('the package', async t => {
  const top = await temporaryDirectory(t)
  // A repository of the working tree, so that packing does not delete the `dist/` that other tests run.
  const repo = join(top, 'repo')
  const files = (await run(ROOT, 'git', 'ls-files', '-z', '--cached', '--others', '--exclude-standard')).split('\0')
  for (const file of files.filter(file => file !== '')) await cp(join(ROOT, file), join(repo, file))
  await run(repo, 'git', 'init')
  await run(repo, 'git', 'add', '.')
  await run(repo, 'git', '-c', 'user.name=test', '-c', 'user.email=test@example.com', 'commit', '--message=test')
  await run(repo, 'npm', 'pack', '--pack-destination', top)
  const tarball = join(top, `lockkeeper-${VERSION}.tgz`)

  async function createProject (name: string, source: string): Promise<string> {
    const project = join(top, name)
    await mkdir(project)
    await writeFile(join(project, 'package.json'), '{ "type": "module" }')
    await run(project, 'npm', 'install', '--save-exact', source)
    return project
  }
  const project = await createProject('project', tarball)
  const evaluate = async (code: string): Promise<string> => (await run(project, 'node', '--eval', code)).trim()

  await t.test('passes publint and Are the Types Wrong', async t => {
    const linters = join(repo, 'test/long/library/linters')
    await run(linters, 'npm', 'ci', '--ignore-scripts')
    await t.resolves(run(linters, 'node_modules/.bin/publint', '--strict', tarball))
    await t.resolves(run(linters, 'node_modules/.bin/attw', tarball))
  })

  await t.test('declares the packages that it runs, and inlines none', async t => {
    const tree = await run(project, 'npm', 'ls', '--parseable', 'etcd3', '@fastify/rate-limit', 'pino', 'fastify')
    const installed = tree.trim().split('\n').map(path => path.split('node_modules/').at(-1))
    t.same(installed.sort(), ['@fastify/rate-limit', 'etcd3', 'pino'])
    const lib = join(project, 'node_modules/lockkeeper/dist/lib')
    // esbuild puts each module's path into a comment.
    for (const file of await readdir(lib)) t.notMatch(await readFile(join(lib, file), 'utf8'), '// node_modules/', file)
  })

  await t.test('leaves the globals as they are, with or without reflect-metadata', async t => {
    const snapshot = 'Reflect.ownKeys(Reflect).map(name => [name, Reflect[name]])'
    for (const name of ['fastify', 'client']) {
      for (const polyfill of ['', `require('${join(ROOT, 'node_modules/reflect-metadata')}');`]) {
        const code = `${polyfill} const before = ${snapshot}; import('lockkeeper/${name}')
          .then(() => console.log(util.isDeepStrictEqual(${snapshot}, before)))`
        t.equal(await evaluate(code), 'true', name)
      }
    }
  })

  await t.test('works in CommonJS beside another version of gRPC, compiled and bundled', async t => {
    const app = await createProject('commonjs', OTHER_GRPC)
    await run(app, 'npm', 'install', tarball, 'fastify', 'prom-client', '@types/node@20')
    const resolveGrpc = (from: string): string =>
      createRequire(join(app, 'node_modules', from, 'package.json')).resolve('@grpc/grpc-js')
    t.not(resolveGrpc('etcd3'), resolveGrpc('lockkeeper'), 'etcd3 has the application\'s copy')
    await cp(join(import.meta.dirname, 'commonjs-app.cts.txt'), join(app, 'app.cts'))
    await writeFile(join(app, 'other.mts'), 'export { joinApi } from \'lockkeeper/fastify\'')
    await run(app, TSC, '--strict', '--module', 'node16', '--types', 'node', 'app.cts', 'other.mts')
    // Before TypeScript 6, `--module commonjs` implies this resolution, which ignores the `exports` of a package.
    const oldResolution = ['--module', 'commonjs', '--moduleResolution', 'node10', '--ignoreDeprecations', '6.0']
    await run(app, TSC, '--strict', ...oldResolution, '--types', 'node', '--noEmit', 'app.cts')
    const esbuild = join(ROOT, 'node_modules/.bin/esbuild')
    await run(app, esbuild, 'app.cts', '--bundle', '--platform=node', '--external:etcd3', '--outfile=bundle.cjs')

    const { pkiDir, tls, endpoints } = await startTlsCluster(t)
    const plain = await startCluster(t)
    for (const file of ['app.cjs', 'bundle.cjs']) {
      for (const options of [{ etcd: { endpoints, ...tls }, pkiDir }, { etcd: { endpoints: plain.endpoints } }]) {
        t.equal(await run(app, 'node', file, JSON.stringify(options)), 'function m1 voter\n', file)
      }
    }
  })

  await t.test('exports few names', async t => {
    const listExports = async (name: string) => evaluate(`console.log(Object.keys(require('${name}')).join())`)
    t.equal(await listExports('lockkeeper/fastify'), 'joinApi')
    t.equal(await listExports('lockkeeper/client'), 'MembershipError,requestMembership,runMember')
    t.equal(await evaluate('console.log(require("lockkeeper/openapi.json").info.version)'), VERSION)
    for (const name of ['fastify', 'client']) {
      const declarations = await readFile(join(project, 'node_modules/lockkeeper/dist/lib', `${name}.d.cts`), 'utf8')
      t.equal(declarations.match(/@example/g)?.length, declarations.match(/^export /gm)?.length, `examples in ${name}`)
    }
  })

  await t.test('the client loads neither Fastify, gRPC nor TypeBox\'s builders', async t => {
    const loaded = new Set([join(project, 'node_modules/lockkeeper/dist/lib/client.mjs')])
    for (const file of loaded) {
      const code = await readFile(file, 'utf8')
      t.notMatch(code, /(from|import) "(@grpc|etcd3|@?fastify|typebox")/, file)
      for (const [, path = ''] of code.matchAll(/(?:from|import) "(\.[^"]+)"/g)) loaded.add(join(dirname(file), path))
    }
    t.ok(loaded.size > 1, 'the scan follows imports')
  })

  await t.test('an uncaught error is short enough to read', async t => {
    const call = 'require("lockkeeper/client").requestMembership({ name: "a", peerUrl: "no URL" })'
    const output = await evaluate(call).catch(String)
    t.match(output, 'MembershipError')
    t.ok(output.length < MAX_ERROR_LENGTH, `it has ${output.length} characters`)
  })

  await t.test('the examples compile, and four controllers join through the embedded plugin at once', async t => {
    await run(project, 'npm', 'install', 'fastify', '@types/node@20')
    await cp(join(project, 'node_modules/lockkeeper/examples'), project, { recursive: true })
    const examples = ['server.ts', 'controller.ts']
    for (const file of examples) t.ok((await readFile(join(project, file), 'utf8')).split('\n').length <= 50, file)
    await run(project, TSC, '--strict', '--module', 'nodenext', '--types', 'node', ...examples)

    const { pkiDir, api, endpoints, raw } = await startTlsCluster(t)
    const url = new URL(await freeUrl('https'))
    const start = (file: string, env: object) => startProcess(t, [process.execPath, join(project, file)], {
      NODE_OPTIONS: '', JOIN_SECRET: 'secret', ...env
    }, 'SIGTERM')
    const server = start('server.js', {
      HOST: url.hostname, PORT: url.port, API_CERT: api.cert, API_KEY: api.key, PKI_DIR: pkiDir, ENDPOINTS: endpoints[0]
    })
    const PATH = `${dirname(await findTestEtcd())}:${process.env['PATH'] ?? ''}`
    const API_URL = `${url.origin}/etcd`
    const controllers = await Promise.all(['a', 'b', 'c', 'd'].map(async NAME => start('controller.js', {
      NAME, PATH, API_URL, API_CA: api.ca, PEER_URL: await freeUrl('https'), DATA_DIR: join(top, NAME)
    })))
    let mostLearners = 0
    await until('there are five voters', async () => {
      const members = await raw.list(true)
      const learners = members.filter(({ isLearner }) => isLearner).length
      mostLearners = Math.max(mostLearners, learners)
      return members.length === 5 && learners === 0
    }, JOINS_TIMEOUT_MS).catch((cause: unknown) => {
      const outputs = [server, ...controllers].map(process => process.output().replace(/^\{"level":"info.*\n/gm, ''))
      throw new Error(outputs.join('\n'), { cause })
    })
    t.equal(mostLearners, 1)
    for (const controller of controllers) {
      await controller.waitFor('its promotion', () => /is a voter/.exec(controller.stdout()) ?? undefined)
    }
    t.match(controllers.map(controller => controller.stdout()).join(), /waiting \(position \d\)/)
    t.equal(await server.stop(), 0, 'the server exits by itself')
    t.same(await Promise.all(controllers.map(async controller => controller.stop())), [0, 0, 0, 0])
  })

  await t.test('installs from git, into a project and globally', async t => {
    const url = `git+file://${repo}`
    const local = await createProject('from-git', url)
    t.match(await run(local, 'node_modules/.bin/lockkeeper', '--version'), VERSION)
    await t.resolves(run(local, 'node', '--eval', 'require("lockkeeper/client")'))
    await run(top, 'npm', 'install', '--global', '--prefix', join(top, 'global'), url)
    t.match(await run(top, 'global/bin/lockkeeper', '--version'), VERSION)
  })
})
