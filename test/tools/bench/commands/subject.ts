/** The cluster that is measured: one node of `lockkeeper run`, and the ways to reach it. */
import { Agent } from 'node:https'
import { readServerFile } from '../../../../src/server/server-file.ts'
import type { EtcdTls, Teardown } from '../../../support/etcd.ts'
import { createRawClient } from '../../../support/raw-client.ts'
import type { RawClient } from '../../../support/raw-client.ts'
import { RunNode } from '../../../support/run-node.ts'
import { commandLine, sendRequest, temporaryDirectory } from '../../../support/server.ts'
import type { Baseline } from './compare.ts'
import { execute } from './tools.ts'
import type { Tools } from './tools.ts'

export interface ApiRequest {
  readonly method?: string
  readonly path: string
  readonly token?: string
  readonly body?: object
  /** The statuses that count as success. Default: 200. */
  readonly statuses?: readonly number[]
}

export interface Subject {
  readonly scope: Teardown
  readonly tools: Tools
  readonly node: RunNode
  /** For the files that the jobs write. */
  readonly workDir: string
  readonly apiUrl: string
  readonly clientUrl: string
  /** The member's own certificate. */
  readonly tls: EtcdTls
  readonly etcd: RawClient
  /** Runs a command with the node's data directory. */
  lockkeeper: (...args: readonly string[]) => Promise<string>
  etcdctl: (...args: readonly string[]) => Promise<string>
  /** Sends a request on a connection that stays open, and returns the response's body. */
  request: (request: ApiRequest) => Promise<string>
}

/** Long enough for a write to a disk that is busy with a large database. */
const ETCD_TIMEOUT_MS = 120_000

/** Runs a `lockkeeper` command, and returns its stdout. Rejects if it fails. */
export async function runCommand (...args: readonly string[]): Promise<string> {
  return execute(commandLine(args))
}

/** Returns the baseline that runs etcdctl with `args`, which are separated by spaces. */
export function etcdctlBaseline ({ etcdctl }: Subject, args: string): Baseline {
  return { name: `etcdctl ${args}`, run: async () => etcdctl(...args.split(' ')) }
}

/** Creates a bearer token. `flags` are passed to `lockkeeper token create`. */
export async function createBearer ({ lockkeeper }: Subject, ...flags: readonly string[]): Promise<string> {
  return (await lockkeeper('token', 'create', '--format=bearer', ...flags)).trim()
}

/** Creates a cluster, and waits until its server is ready. */
export async function startSubject (scope: Teardown, tools: Tools): Promise<Subject> {
  const node = await RunNode.create(scope, 'first')
  await runCommand('init', ...node.flags)
  await node.run()
  const { localUrl: apiUrl, etcd: { endpoints, ca, cert, key } } = (await readServerFile(node.dataDir))!
  const clientUrl = endpoints[0]!
  const tls = { ca: ca!, cert: cert!, key: key! }
  const etcdctlFlags = [
    `--endpoints=${clientUrl}`, `--cacert=${tls.ca}`, `--cert=${tls.cert}`, `--key=${tls.key}`,
    `--command-timeout=${ETCD_TIMEOUT_MS}ms`
  ]
  const agent = new Agent({ keepAlive: true, rejectUnauthorized: false })
  scope.teardown(() => { agent.destroy() })
  const subject: Subject = {
    scope,
    tools,
    node,
    workDir: await temporaryDirectory(scope),
    apiUrl,
    clientUrl,
    tls,
    etcd: createRawClient(scope, clientUrl, tls, ETCD_TIMEOUT_MS),
    lockkeeper: async (...args) => runCommand(...args, `--data-dir=${node.dataDir}`),
    etcdctl: async (...args) => execute([tools.etcdctl, ...etcdctlFlags, ...args]),
    async request ({ method = 'GET', path, token, body, statuses = [200] }) {
      const { status, text } = await sendRequest(new URL(path, apiUrl).href, { method, agent }, token, body)
      if (!statuses.includes(status)) throw new Error(`${method} ${path} returned ${status}: ${text}`)
      return text
    }
  }
  // A scheduled backup would run beside whichever job comes next.
  await subject.lockkeeper('settings', 'set', 'backup-interval=0')
  return subject
}
