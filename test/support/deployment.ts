/** Three etcd voters and two servers, as in docker-compose.yml, but as local processes. */
import { Agent } from 'node:https'
import { decodeJoinToken } from '../../src/api/tokens/join-token.ts'
import type { JoinToken } from '../../src/api/tokens/join-token.ts'
import { createCa, issueCertificate } from '../../src/pki/certificates.ts'
import { pairPaths } from '../../src/pki/discovery.ts'
import { writePair } from '../../src/pki/files.ts'
import { startCluster, startMember } from './etcd.ts'
import type { Teardown } from './etcd.ts'
import { PREFIX } from './foreign-app.ts'
import { freeUrl } from './free-url.ts'
import { K0S_HEADERS } from './k0s-headers.ts'
import { createRawClient } from './raw-client.ts'
import type { RawClient } from './raw-client.ts'
import {
  createBearerToken, createJoinToken, lockkeeper, sendRequest, startProcess, startServer, temporaryDirectory
} from './server.ts'
import type { Command, HttpResponse } from './server.ts'

export interface Controller {
  readonly node: string
  readonly peerAddress: string
}

type Send = (path: string, token?: string, body?: object, holdSeconds?: number) => Promise<HttpResponse>

type Target = Pick<JoinToken, 'server' | 'ca'> & { readonly agent?: Agent }

export interface Deployment {
  /** A client of the first voter, which never stops. */
  readonly etcd: RawClient
  /** A controller token. */
  readonly token: string
  /** Sends a request to the next server in turn, and verifies its certificate. See {@link sendTo}. */
  readonly request: Send
  /** Like `request`, but all requests share one connection, and so reach one server. */
  readonly requestOnOneConnection: Send
  readonly createController: (node: string) => Promise<Controller>
  readonly startEtcd: (controller: Controller, initialCluster: readonly string[]) => Promise<unknown>
  readonly killVoter: (ordinal: 2 | 3) => Promise<unknown>
  readonly restartVoters: () => Promise<unknown>
  readonly killServers: () => Promise<unknown>
  readonly restartServers: () => Promise<unknown>
}

export interface DeploymentOptions {
  readonly maxMembers: number
}

/** A server that is running, and a token that leads to it. */
interface Replica extends Pick<Command, 'stop'> {
  readonly token: JoinToken
  readonly restart: () => Promise<Replica>
}

type ReplicaStarter = (t: Teardown, endpoints: readonly string[], options: DeploymentOptions) => Promise<Replica>

/** Starts the processes, which are stopped at teardown. */
export async function startProcesses (t: Teardown, options: DeploymentOptions): Promise<Deployment> {
  return startDeployment(t, options, startOwnServer)
}

/** Like {@link startProcesses}, but each server is a foreign application with `lockkeeper/fastify`. */
export async function startPlugins (t: Teardown, options: DeploymentOptions): Promise<Deployment> {
  return startDeployment(t, options, startForeignServer)
}

const startOwnServer: ReplicaStarter = async (t, endpoints, { maxMembers }) => {
  const flags = [`--etcd-endpoints=${endpoints.join(',')}`, `--max-members=${maxMembers}`]
  const server = await startServer(t, { flags })
  const token = requireJoinToken(await createJoinToken(server))
  const restart = async (): Promise<Replica> => ({ ...await startServer(t, { ...server, flags }), token, restart })
  return { ...server, token, restart }
}

const startForeignServer: ReplicaStarter = async (t, endpoints, { maxMembers }) => {
  const dataDir = await temporaryDirectory(t)
  const access = `--etcd-endpoints=${endpoints.join(',')}`
  await lockkeeper('settings', 'set', `max-members=${maxMembers}`, access, `--data-dir=${dataDir}`)
  const ca = await createCa('their-ca')
  const files = pairPaths(dataDir, 'api')
  await writePair(files, await issueCertificate(ca, { commonName: 'api', names: ['127.0.0.1'], usages: ['server'] }))
  const url = await freeUrl('https')
  const token = { server: url + PREFIX, ca: ca.cert, bearer: await createBearerToken({ dataDir }, access) }
  const node = [process.execPath, `--import=${import.meta.dirname}/loader.mjs`]
  const args = [`${import.meta.dirname}/foreign-server.ts`, new URL(url).port, files.cert, files.key, ...endpoints]
  async function restart (): Promise<Replica> {
    const server = startProcess(t, [...node, ...args], { NODE_OPTIONS: '' }, 'SIGTERM')
    await server.waitForLog({ event: 'ready' })
    return { ...server, token, restart }
  }
  return restart()
}

async function startDeployment (t: Teardown, options: DeploymentOptions, start: ReplicaStarter): Promise<Deployment> {
  const { first, members, endpoints } = await startCluster(t, { size: 3 })
  let servers: Replica[] = await Promise.all([start(t, endpoints, options), start(t, endpoints, options)])
  const tokens = servers.map(({ token }) => token)
  let requestCount = 0
  return {
    etcd: createRawClient(t, first.clientUrl),
    token: tokens[0]!.bearer,
    request: async (...args) => sendTo(tokens[requestCount++ % tokens.length]!, ...args),
    requestOnOneConnection: connect(t, tokens[0]!),
    createController: async node => ({ node, peerAddress: await freeUrl() }),
    startEtcd: async ({ node, peerAddress }, initialCluster) =>
      startMember(t, { name: node, peerUrl: peerAddress, initialCluster, state: 'existing' }),
    killVoter: async ordinal => members[ordinal - 1]!.kill9(),
    async restartVoters () {
      for (const member of members.slice(1)) member.restart()
    },
    killServers: async () => Promise.all(servers.map(async server => server.stop('SIGKILL'))),
    async restartServers () {
      servers = await Promise.all(servers.map(async server => server.restart()))
    }
  }
}

/** Decodes a join token, or throws. */
export function requireJoinToken (text: string): JoinToken {
  const decoded = decodeJoinToken(text)
  if (!decoded.ok) throw new Error(decoded.message)
  return decoded.token
}

/** Returns a function like {@link sendTo} that keeps its connection open until teardown. */
export function connect (t: Teardown, target: Target): Send {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  t.teardown(() => { agent.destroy() })
  return async (...args) => sendTo({ ...target, agent }, ...args)
}

/** Sends a GET, or a POST if there is a body. An error has the form that k0s receives: `Reason: detail`. */
export async function sendTo (
  { server, ca, agent }: Target, path: string, token?: string, body?: object, holdSeconds = 0
): Promise<HttpResponse> {
  const headers = { ...K0S_HEADERS, prefer: `wait=${holdSeconds}` }
  const method = body === undefined ? 'GET' : 'POST'
  return sendRequest(server + path, { method, headers, ca, agent: agent ?? false }, token, body)
}
