/**
 * A fake `k0s` binary for test machines. It runs a real etcd, and supports these commands:
 *
 * - `controller [--config FILE] [--data-dir DIR] [--token-file FILE] [--disable-components LIST]`
 * - `install controller [--force] FLAGS`, which writes the unit with exactly these flags
 * - `status` and `token create`, which fail until the controller is ready. All controllers accept the same token.
 */
import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, rmSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import http from 'node:http'
import https from 'node:https'
import { hostname } from 'node:os'
import { json } from 'node:stream/consumers'
import { parseArgs } from 'node:util'
import { parse, stringify } from 'yaml'
import { formatUrl, hostAddresses } from '../../src/lib/net.ts'
import { requestK0sMembership, startK0s } from './k0s.ts'
import type { K0sController } from './k0s.ts'
import { createRawClient } from './raw-client.ts'

const RUN_DIR = '/run/k0s'
const RUNTIME_CONFIG = `${RUN_DIR}/k0s.yaml`
const STATUS_SOCKET = `${RUN_DIR}/status.sock`
const CLIENT_URL = 'https://127.0.0.1:2379'
const KUBERNETES_PORT = 6443
/** The delay before k0s's supervisor restarts a component. */
const RESPAWN_DELAY_MS = 5_000
const CLUSTER_CA_FILES = { cert: 'ca.crt', key: 'ca.key', saKey: 'sa.key', saPub: 'sa.pub' }
const ETCD_CA_FILES = { cert: 'etcd/ca.crt', key: 'etcd/ca.key' }

interface ApiSpec {
  readonly address: string
  readonly k0sApiPort: number
  readonly onlyBindToAddress?: boolean
  readonly externalAddress?: string
}

// No teardown is needed: the kernel kills etcd when this process exits.
const t = { teardown: (): void => undefined }
const args = process.argv.slice(2)
const { values: flags } = parseArgs({
  strict: false,
  options: {
    'config': { type: 'string', short: 'c', default: '/etc/k0s/k0s.yaml' },
    'data-dir': { type: 'string', default: process.env['K0S_DIR'] ?? '/var/lib/k0s' },
    'token-file': { type: 'string' },
    'disable-components': { type: 'string', multiple: true }
  }
})
const dataDir = String(flags['data-dir'])

async function runController (): Promise<void> {
  const api = await readApiSpec(String(flags.config))
  const nodeConfig = { spec: { api } }
  const k0sVars = { DataDir: dataDir, RunDir: RUN_DIR, StatusSocketPath: STATUS_SOCKET }
  await mkdir(RUN_DIR, { recursive: true })
  await writeFile(RUNTIME_CONFIG, stringify({ kind: 'RuntimeConfig', spec: { nodeConfig, k0sVars } }), { mode: 0o600 })
  process.on('SIGTERM', () => {
    rmSync(RUNTIME_CONFIG)
    process.exit()
  })

  const member = { name: hostname(), clientUrl: CLIENT_URL, peerUrl: formatUrl('https', api.address, 2380) }
  const mustJoin = flags['token-file'] !== undefined && !existsSync(`${dataDir}/etcd/member/snap/db`)
  const membership = mustJoin ? { state: 'existing', initialCluster: await join(member.peerUrl) } as const : {}
  const etcdOptions = { ...member, ...membership, dataDir: `${dataDir}/etcd` }
  const kubernetesOptions = { port: KUBERNETES_PORT, clusterUid: await ensureClusterUid() }
  const k0s = await startK0s(t, dataDir, etcdOptions, kubernetesOptions)
  if (!String(flags['disable-components']).split(',').includes('control-api')) await superviseJoinApi(k0s, api)
  const joinUrl = formatUrl('https', api.externalAddress ?? api.address, api.k0sApiPort)
  await writeFile(`${dataDir}/token`, k0s.createToken(joinUrl))

  const status = {
    Pid: process.pid, Role: 'controller', Args: ['/usr/local/bin/k0s', ...args], ClusterConfig: nodeConfig,
    K0sVars: k0sVars
  }
  rmSync(STATUS_SOCKET, { force: true })
  http.createServer((_request, response) => response.end(JSON.stringify(status))).listen(STATUS_SOCKET)
}

/** The UID is lost together with etcd's data, as on real k0s. */
async function ensureClusterUid (): Promise<string> {
  const path = `${dataDir}/etcd/cluster-uid`
  await mkdir(`${dataDir}/etcd`, { recursive: true, mode: 0o700 })
  if (!existsSync(path)) await writeFile(path, randomUUID())
  return readFile(path, 'utf8')
}

async function readApiSpec (file: string): Promise<ApiSpec> {
  const config = existsSync(file) ? parse(await readFile(file, 'utf8')) as { spec?: { api?: object } } : {}
  return { address: hostAddresses()[0] ?? '127.0.0.1', k0sApiPort: 9443, ...config.spec?.api }
}

/** Requests a membership, saves the CAs and returns the initial cluster. */
async function join (peerUrl: string): Promise<string[]> {
  const token = await readFile(String(flags['token-file']), 'utf8')
  const { clusterCa, response } = await requestK0sMembership(token, hostname(), peerUrl)
  await mkdir(`${dataDir}/pki/etcd`, { recursive: true })
  for (const [files, encoded] of [[CLUSTER_CA_FILES, clusterCa], [ETCD_CA_FILES, response.ca]] as const) {
    for (const [field, file] of Object.entries(files)) {
      await writeFile(`${dataDir}/pki/${file}`, Buffer.from(String(Reflect.get(encoded, field)), 'base64'))
    }
  }
  return response.initialCluster
}

/** Runs the built-in join API of k0s 1.34, which adds voters unchecked. Keeps retrying while the port is in use. */
async function superviseJoinApi ({ etcdTls }: K0sController, api: ApiSpec): Promise<void> {
  const etcd = createRawClient(t, CLIENT_URL, etcdTls).client
  async function handle (request: http.IncomingMessage): Promise<[status: number, body: string]> {
    if (request.url !== '/v1beta1/ca' && request.url !== '/v1beta1/etcd/members') return [404, '404 page not found\n']
    if (request.headers.authorization === undefined) return [401, 'go away']
    if (request.url === '/v1beta1/ca') return [200, JSON.stringify(await encodeFiles(CLUSTER_CA_FILES))]
    const { node, peerAddress } = await json(request) as { node: string, peerAddress: string }
    const { members } = await etcd.cluster.memberAdd({ peerURLs: [peerAddress] })
    const initialCluster = members.map(({ name, peerURLs: [url] }) => `${url === peerAddress ? node : name}=${url}`)
    return [200, JSON.stringify({ ca: await encodeFiles(ETCD_CA_FILES), initialCluster })]
  }
  const [cert, key] = await Promise.all(['crt', 'key'].map(async type => readFile(`${dataDir}/pki/k0s-api.${type}`)))
  const server = https.createServer({ cert, key }, (request, response) => {
    handle(request).then(
      ([status, body]) => response.writeHead(status).end(body),
      (error: unknown) => response.writeHead(500).end(String(error))
    )
  })
  const listen = (): unknown => server.listen(api.k0sApiPort, api.onlyBindToAddress === true ? api.address : undefined)
  server.on('error', () => setTimeout(listen, RESPAWN_DELAY_MS))
  listen()
}

async function encodeFiles (files: Readonly<Record<string, string>>): Promise<object> {
  return Object.fromEntries(await Promise.all(Object.entries(files).map(async ([field, file]) =>
    [field, await readFile(`${dataDir}/pki/${file}`, 'base64')] as const)))
}

async function installUnit (): Promise<void> {
  await writeFile('/etc/systemd/system/k0scontroller.service', `[Service]
ExecStart=/usr/local/bin/k0s ${args.slice(1).filter(arg => arg !== '--force').join(' ')}
Restart=always
RestartSec=10
[Install]
WantedBy=multi-user.target
`, { flag: args.includes('--force') ? 'w' : 'wx' })
  execFileSync('systemctl', ['enable', '--quiet', 'k0scontroller'])
}

async function readStatus (): Promise<{ K0sVars: { DataDir: string } }> {
  const request = http.get({ socketPath: STATUS_SOCKET, path: '/status', agent: false })
  const [response] = await once(request, 'response') as [http.IncomingMessage]
  return await json(response) as { K0sVars: { DataDir: string } }
}

async function readToken (): Promise<string> {
  return readFile(`${(await readStatus()).K0sVars.DataDir}/token`, 'utf8')
}

const commands: Readonly<Record<string, () => Promise<unknown>>> = {
  controller: runController,
  install: installUnit,
  status: async () => process.stdout.write(`${JSON.stringify(await readStatus())}\n`),
  token: async () => process.stdout.write(`${await readToken()}\n`)
}
const command = commands[args[0] ?? '']
if (command === undefined) throw new Error(`unsupported command: k0s ${args.join(' ')}`)
await command()
