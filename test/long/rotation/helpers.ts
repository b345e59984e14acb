/** Commands and clients for nodes that `lockkeeper run` runs on loopback. */
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { withEtcd } from '../../../src/etcd/connect.ts'
import type { EtcdOptions } from '../../../src/etcd/connect.ts'
import type { Teardown } from '../../support/etcd.ts'
import type { RunNode } from '../../support/run-node.ts'
import { lockkeeper, temporaryDirectory } from '../../support/server.ts'
import type { CommandResult } from '../../support/server.ts'

export type Credentials = EtcdOptions['credentials']

export async function on (node: RunNode, ...args: readonly string[]): Promise<CommandResult> {
  return lockkeeper(...args, `--data-dir=${node.dataDir}`)
}

export async function rotate (node: RunNode, ...args: readonly string[]): Promise<CommandResult> {
  return on(node, 'cert', 'rotate-ca', ...args)
}

export async function mustRun (result: Promise<CommandResult>): Promise<string> {
  const { code, stdout, stderr } = await result
  if (code !== 0) throw new Error(`exit code ${code}: ${stdout}${stderr}`)
  return stdout
}

export function pkiPath ({ dataDir }: RunNode, name: string): string {
  return join(dataDir, 'member', 'pki', name)
}

/** Starts a rotation on a node and on some others, and returns the file with its token. */
export async function start (node: RunNode, others: readonly RunNode[], ...options: string[]): Promise<string> {
  const tokenFile = join(node.dataDir, 'rotation')
  await writeFile(tokenFile, await mustRun(rotate(node, 'start', ...options)))
  for (const other of others) await mustRun(rotate(other, 'start', `--token-file=${tokenFile}`))
  return tokenFile
}

export async function readClient (directory: string): Promise<Credentials> {
  const [ca, cert, key] = await Promise.all(['ca.crt', 'client.crt', 'client.key']
    .map(async name => readFile(join(directory, name))))
  return { ca, cert, key }
}

/** Issues a certificate into a new directory. */
export async function issueClient (t: Teardown, node: RunNode, name: string): Promise<Credentials> {
  const directory = await temporaryDirectory(t)
  await mustRun(on(node, 'cert', 'issue', name, `--out=${directory}`))
  return readClient(directory)
}

/** Reports whether a node's etcd serves a client. */
export async function serves (node: RunNode, credentials: Credentials): Promise<boolean> {
  const member = await node.readMember()
  const options = { endpoints: [member.etcd.endpoint], expected: member, credentials, peerCredentials: credentials }
  return (await withEtcd(options, async ({ membership }) => membership.readLocal({ timeoutMs: 5_000 }))).ok
}
