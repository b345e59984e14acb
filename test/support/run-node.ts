/** A node of `lockkeeper run` on loopback. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { IRequestOp, ITxnResponse } from 'etcd3'
import { withEtcd } from '../../src/etcd/connect.ts'
import { loadMemberOptions } from '../../src/member/etcd/access.ts'
import { findFreePort } from '../../src/member/etcd/free-port.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { isActive, readMemberFile } from '../../src/member/state/member-file.ts'
import type { ActiveMember } from '../../src/member/state/member-file.ts'
import type { Teardown } from './etcd.ts'
import { freeUrl } from './free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from './server.ts'
import type { Command, CommandResult } from './server.ts'

const KEY = Buffer.from('application-key')

export class RunNode {
  readonly dataDir: string
  /** The options that `init`, `run` and `restore` share. */
  readonly flags: readonly string[]
  /** The most recent `run`. */
  process: Command | undefined
  readonly #t: Teardown

  constructor (t: Teardown, dataDir: string, flags: readonly string[]) {
    this.#t = t
    this.dataDir = dataDir
    this.flags = [`--data-dir=${dataDir}`, ...flags]
  }

  /** Returns a node with an empty directory and free ports. */
  static async create (t: Teardown, name: string): Promise<RunNode> {
    const dataDir = await temporaryDirectory(t)
    const listen = `127.0.0.1:${await findFreePort()}`
    return new RunNode(t, dataDir, [`--name=${name}`, `--listen=${listen}`, `--peer-url=${await freeUrl('https')}`])
  }

  /** Creates a cluster on the first node, joins the others, and waits until all of them run. */
  static async startCluster (t: Teardown, names: readonly string[]): Promise<RunNode[]> {
    const nodes: RunNode[] = []
    for (const name of names) nodes.push(await RunNode.create(t, name))
    const [first, ...others] = nodes as [RunNode, ...RunNode[]]
    await lockkeeper('init', ...first.flags)
    await first.run()
    for (const node of others) {
      const tokenFile = join(node.dataDir, 'token')
      await writeFile(tokenFile, (await lockkeeper('token', 'create', `--data-dir=${first.dataDir}`)).stdout)
      await node.run([`--token-file=${tokenFile}`])
    }
    return nodes
  }

  /** Starts `run`, without waiting for it. */
  start (args: readonly string[] = [], env: NodeJS.ProcessEnv = {}): Command {
    this.process = startCommand(this.#t, ['run', ...this.flags, ...args], env)
    return this.process
  }

  /** Starts `run`, and waits for its server. */
  async run (args: readonly string[] = [], env: NodeJS.ProcessEnv = {}): Promise<Command> {
    const command = this.start(args, env)
    await command.waitForLog({ event: 'ready' })
    return command
  }

  async stop (): Promise<void> {
    await this.process?.stop()
  }

  /** Runs `restore` to completion. The tests may run as root on a host with systemd. */
  async restore (...args: readonly string[]): Promise<CommandResult> {
    return lockkeeper('restore', '--yes', '--no-systemd', ...this.flags, ...args)
  }

  /** Saves a backup in a directory of its own, and returns its path. */
  async backUp (): Promise<string> {
    const path = join(await temporaryDirectory(this.#t), 'backup.tar.gz')
    const { code, stderr } = await lockkeeper('backup', `--data-dir=${this.dataDir}`, path)
    if (code !== 0) throw new Error(`cannot take a backup: ${stderr}`)
    return path
  }

  async readMember (): Promise<ActiveMember> {
    const member = await readMemberFile(new MemberDir(join(this.dataDir, 'member')))
    if (!isActive(member)) throw new Error(`${this.dataDir} has no active member`)
    return member
  }

  /** Stores a value outside Lockkeeper's own keys, which a restore deletes. */
  async write (value: string): Promise<void> {
    await this.#runTxn({ request_put: { key: KEY, value: Buffer.from(value) } })
  }

  /** Returns what {@link write} has stored, by a read that needs quorum. */
  async read (): Promise<string | undefined> {
    const { responses } = await this.#runTxn({ request_range: { key: KEY } })
    return responses[0]?.response_range.kvs[0]?.value.toString()
  }

  async #runTxn (operation: IRequestOp): Promise<ITxnResponse> {
    const result = await withEtcd(await loadMemberOptions(await this.readMember()), async ({ client }) => {
      return client.unary('KV.Txn', { success: [operation] }, { timeoutMs: 10_000 })
    })
    if (!result.ok) throw new Error(result.failure.message)
    return result.value
  }
}
