/**
 * Generates a Go client from docs/openapi.json, and runs it against a real server beside three etcd members. Requires
 * Go, Java 11 and curl. Downloads the generator from Maven Central.
 */
import { execFile } from 'node:child_process'
import { hash } from 'node:crypto'
import { copyFile, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { requireJoinToken } from '../../support/deployment.ts'
import { startCluster } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { OPENAPI_FILE } from '../../support/openapi.ts'
import { createBearerToken, createJoinToken, startServer, temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const GENERATOR_VERSION = '7.27.0'
const GENERATOR_SHA256 = 'db9c4b738727698748746144394cb7ee96512fe50166555baaeeca9311ee1dba'
const GENERATOR_URL = 'https://repo.maven.apache.org/maven2/org/openapitools/openapi-generator-cli/' +
  `${GENERATOR_VERSION}/openapi-generator-cli-${GENERATOR_VERSION}.jar`
const EIGHT_GIB = 8 * 2 ** 30

const run = promisify(execFile)

/** Generates the client with the options of the guide, and builds main.go with it. Returns the program's path. */
async function buildClient (cwd: string): Promise<string> {
  const jar = join(cwd, 'generator.jar')
  await run('curl', ['--fail', '--silent', '--show-error', '--location', '--output', jar, GENERATOR_URL])
  if (hash('sha256', await readFile(jar)) !== GENERATOR_SHA256) throw new Error(`${GENERATOR_URL} has another checksum`)
  await run('java', [
    '-jar', jar, 'generate', '--input-spec', OPENAPI_FILE, '--generator-name', 'go', '--package-name', 'lockkeeper',
    '--output', 'client'
  ], { cwd })
  await rm(join(cwd, 'client', 'go.mod'))
  await copyFile(join(import.meta.dirname, 'main.go'), join(cwd, 'main.go'))
  await run('go', ['mod', 'init', 'example.com/call'], { cwd })
  await run('go', ['build', '.'], { cwd })
  return join(cwd, 'call')
}

const directory = await temporaryDirectory(t)
const program = await buildClient(directory)
const { endpoints } = await startCluster(t, { size: 3 })
const server = await startServer(t, { flags: [`--etcd-endpoints=${endpoints.join(',')}`] })
const { server: url, ca, bearer: controller } = requireJoinToken(await createJoinToken(server))
const admin = await createBearerToken(server, '--role=admin')
const caFile = join(directory, 'ca.crt')
await writeFile(caFile, ca)
const [firstUrl, secondUrl] = [await freeUrl(), await freeUrl()]

/** Rejects if the client cannot decode the response. */
async function call (token: string, ...args: readonly string[]): Promise<{ status: number, body: unknown }> {
  const { stdout } = await run(program, args, { env: { API: url, TOKEN: token, SSL_CERT_FILE: caFile } })
  return JSON.parse(stdout) as { status: number, body: unknown }
}

t.test('decodes a dry run, and the 200, 409 and 503 of a join', async t => {
  t.has(await call(controller, 'dry-run', 'a', firstUrl), { status: 200, body: { canObtainCertificate: false } })
  t.has(await call(controller, 'join', 'm1', firstUrl), { status: 409, body: { reason: 'NameInUse' } })
  const admitted = await until('the cluster is stable', async () => {
    const response = await call(controller, 'join', 'a', firstUrl)
    return response.status !== 503 && response
  })
  t.match(admitted, { status: 200, body: { role: 'learner', initialCluster: { length: 4 }, ca: { saKey: null } } })
  t.match(await call(controller, 'join', 'b', secondUrl), {
    status: 503,
    body: { reason: 'JoinInProgress', retryAfter: Number, pending: { node: 'a' } }
  })
})

t.test('pauses without a body, and decodes the errors of an operator', async t => {
  t.has(await call(admin, 'status'), { status: 200, body: { pause: null, lock: { node: 'a' } } })
  t.has(await call(controller, 'pause'), { status: 403, body: { reason: 'WrongRole' } })
  t.has(await call(admin, 'pause'), { status: 200, body: { reason: 'no reason given' } })
  t.has(await call(admin, 'resume'), { status: 204 })
})

t.test('survives added fields, added codes and a large database', async t => {
  t.has(await call(controller, '-later', 'join', 'a', firstUrl), { status: 200, body: { addedLater: 'value' } })
  t.has(await call(controller, '-later', 'join', 'b', secondUrl), { status: 503, body: { reason: 'AddedLater' } })
  t.has(await call(controller, '-later', 'dry-run', 'b', secondUrl), {
    body: { verdict: 'AddedLater', etcd: { dbSize: EIGHT_GIB } }
  })
  t.has(await call(admin, '-later', 'members'), { body: { members: [{ health: 'AddedLater', dbSize: EIGHT_GIB }] } })
  await call(admin, 'pause')
  t.has(await call(admin, '-later', 'status'), { body: { findings: [{ code: 'AddedLater' }] } })
})
