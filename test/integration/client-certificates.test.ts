/** Checks the `cert` commands against a real etcd. test/long/clients has three members, and real clients. */
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { Etcd3 } from 'etcd3'
import t from 'tap'
import type { ClientRecord } from '../../src/api/status/client-certificates/rules.ts'
import { urlPort } from '../../src/lib/net.ts'
import type { ClientBundle } from '../../src/member/certificates/client-bundle.ts'
import { createViewerToken, lockkeeper, readStatus, startServer, temporaryDirectory } from '../support/server.ts'
import type { CommandResult } from '../support/server.ts'

const RECORDS_KEY = '/lockkeeper/client-certificates'
const server = await startServer(t)
const directory = await temporaryDirectory(t)
const endpoint = `https://localhost:${urlPort((await readStatus(server)).members[0]!.clientURLs[0]!)}`

const run = async (...args: string[]): Promise<CommandResult> => lockkeeper(...args, `--data-dir=${server.dataDir}`)
const issue = async (url: string): Promise<CommandResult> =>
  run('cert', 'issue', 'app', `--out=${directory}`, `--endpoints=${url}`, '--json')

/** Makes the records 350 days older. */
async function ageRecords ({ ca, cert, key }: ClientBundle): Promise<void> {
  const ageMs = 350 * 86_400_000
  const credentials =
    { rootCertificate: await readFile(ca), certChain: await readFile(cert), privateKey: await readFile(key) }
  const client = new Etcd3({ hosts: endpoint, credentials })
  try {
    const records = await client.get(RECORDS_KEY).json() as ClientRecord[]
    await client.put(RECORDS_KEY).value(JSON.stringify(records.map(record =>
      ({ ...record, issuedAtMs: record.issuedAtMs - ageMs, expiresAtMs: record.expiresAtMs - ageMs }))))
  } finally {
    client.close()
  }
}

t.test('a name that the members\' certificates lack is refused before anything is written', async t => {
  t.match(await issue('https://etcd.example.com:2379'), { code: 2, stderr: 'etcd-san' })
  t.same(await readdir(directory), [])
})

t.test('an old certificate is reported until it is forgotten', async t => {
  const bundle = JSON.parse((await issue(endpoint)).stdout) as ClientBundle
  t.has(bundle, { recorded: true })
  t.match(await readFile(bundle.env, 'utf8'), `ETCDCTL_ENDPOINTS='${endpoint}'`)
  await ageRecords(bundle)

  const listed: unknown = JSON.parse((await run('cert', 'list', '--json')).stdout)
  t.match(listed, [{ name: 'app', host: hostname(), directory, state: 'expiring' }])
  t.match(await run('status'), { code: 0, stdout: '[ClientCertificateExpiring] The certificate' })
  const token = await createViewerToken(server)
  t.match((await server.request('GET', '/metrics', token)).text, 'client="app"')

  t.has(await run('cert', 'forget', 'app', '--host=another'), { code: 1 })
  t.match(await run('cert', 'forget', 'app'), { code: 0, stdout: 'does not revoke' })
  t.notMatch((await server.request('GET', '/metrics', token)).text, 'client="app"')
})

t.test('a renewal without --endpoints keeps the names that were given, but not a default list', async t => {
  async function renew (): Promise<readonly string[]> {
    const { stdout } = await run('cert', 'issue', 'app', `--out=${directory}`, '--json')
    return (JSON.parse(stdout) as ClientBundle).endpoints
  }
  t.same([await renew(), await renew()], [[endpoint], [endpoint]])
  await writeFile(join(directory, 'etcdctl.env'), `export ETCDCTL_ENDPOINTS='${endpoint}'\n`)
  t.match(await renew(), ['https://127.0.0.1:'])
})

t.test('a renewal only warns about the address of a removed member', async t => {
  const endpoints = `${endpoint},https://192.0.2.1:2379`
  await writeFile(join(directory, 'etcdctl.env'), `export ETCDCTL_ENDPOINTS='${endpoints}'\n`)
  t.match(await issue(endpoints), { code: 0, stderr: 'warning: 192.0.2.1' })
})

t.test('a certificate is issued while etcd is down', async t => {
  await server.stop()
  const result = await issue('https://etcd.example.com:2379')
  t.match(result, { code: 0, stderr: /cannot confirm.*cannot record/s })
  t.has(JSON.parse(result.stdout), { recorded: false })
  const renewal = await run('cert', 'issue', 'app', `--out=${directory}`, '--json')
  t.has(JSON.parse(renewal.stdout), { endpoints: ['https://etcd.example.com:2379'] }, 'it keeps its endpoints')
})
