/** The hosts of a soak run, and the means to act on them. Requires root, systemd, iproute2 and Go. */
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import { errorMessage } from '../../../src/lib/errors.ts'
import { buildEtcd, buildEtcdTools } from '../../support/etcd-releases.ts'
import type { Teardown } from '../../support/etcd.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { followCredentials } from './credentials.ts'
import { listServing, nowMs } from './history.ts'
import type { Event, FailedStep, History } from './history.ts'
import type { Plan } from './plan.ts'
import { formatEvent } from './timeline.ts'
import { startClient, WORKLOAD } from './workload.ts'

const DISK_SIZE = '4G'
/** The name `root` keeps the certificate working once etcd's authentication is enabled. */
const ISSUE_CERTIFICATE = './lockkeeper cert issue root --out /root/client'
export const ETCDCTL = 'etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=10s ' +
  '--cacert=/var/lib/etcd/pki/ca.crt --cert=/var/lib/etcd/pki/etcd.crt --key=/var/lib/etcd/pki/etcd.key'
/** Makes the installer roll back instead of waiting for a fault to end. */
export const INSTALLER_TIMEOUT = '--timeout=75s'
/** No command may take longer, even with a rollback. */
const COMMAND_TIMEOUT_SECONDS = 240
/** A cluster counts as serving if it has responded this recently. */
const RECENT_MS = 4_000

export type Result = Awaited<ReturnType<Machine['run']>>

export interface Backup {
  /** The path on the real file system. */
  readonly path: string
  /** A key that was acknowledged before the backup began, if there was quorum to write one. */
  readonly marker: string | undefined
}

export class Testbed {
  readonly history: History = { operations: [], events: [] }
  readonly failedSteps: FailedStep[] = []
  readonly backups: Backup[] = []
  readonly tokens: string[] = []
  /** Bearer tokens that were revoked before the first backup. */
  readonly revokedTokens: string[] = []
  /** The hosts, and the spare if there is one. */
  readonly machines: readonly Machine[]
  /** The machines that the operator knows of. A forgotten spare is added when it boots again. */
  readonly hosts: Machine[]
  /** A directory that outlives every host's disk. */
  readonly directory: string
  /** The source of each program, by its path on a host. */
  readonly #programs: Readonly<Record<string, string>>

  private constructor (
    machines: readonly Machine[], hostCount: number, directory: string, programs: Readonly<Record<string, string>>
  ) {
    this.machines = machines
    this.hosts = machines.slice(0, hostCount)
    this.directory = directory
    this.#programs = programs
  }

  /** Boots the machines of a plan with the programs, but without a cluster. */
  static async boot (t: Teardown, { hostCount, hasSpare }: Plan, executable: string): Promise<Testbed> {
    const tools = await buildEtcdTools()
    const programs = {
      '/root/lockkeeper': executable,
      // The installer takes the first etcd on the PATH that has the right minor version.
      '/usr/local/bin/etcd': await buildEtcd('3.6.17'),
      '/usr/bin/etcd': await buildEtcd('3.5.33'),
      '/usr/bin/etcdctl': tools,
      '/usr/bin/etcdutl': tools
    }
    const machines = await bootMachines(t, hasSpare ? hostCount + 1 : hostCount, DISK_SIZE, { hasCpuGroup: true })
    const testbed = new Testbed(machines, hostCount, await temporaryDirectory(t), programs)
    for (const host of machines) {
      // The rule for local addresses has priority 0, and would match before those of a partition.
      await host.exec(['sh', '-c', 'ip rule add pref 20 table local && ip rule delete pref 0'])
    }
    return testbed
  }

  /** Bootstraps a cluster on the first host, and starts a client on every host. */
  async bootstrap (t: Teardown): Promise<void> {
    const [first, ...others] = this.machines as [Machine, ...Machine[]]
    const issuedDir = join(this.directory, 'client')
    await this.#copyPrograms(first)
    await first.mustRun(`./lockkeeper install member --init && ${ISSUE_CERTIFICATE}`)
    await cp(join(first.diskDir, 'root/client'), issuedDir, { recursive: true })
    for (const host of others) await this.provision(host)
    for (const host of this.machines) {
      const { name, address, namespace } = host
      const certDir = join(this.directory, name)
      await followCredentials(t, host, certDir, issuedDir)
      // The client shares only the host's network, so it keeps running through a power cut.
      const command = ['ip', 'netns', 'exec', namespace, WORKLOAD]
      t.teardown(startClient({ name, endpoint: `${address}:2379`, certDir, command }, this.history.operations))
    }
  }

  /** Copies the programs and the client certificate to an empty host. */
  async provision (host: Machine): Promise<void> {
    await this.#copyPrograms(host)
    await host.mustRun('mkdir -p client')
    for (const file of ['ca.crt', 'client.crt', 'client.key']) {
      await host.copy(join(this.directory, 'client', file), `/root/client/${file}`)
    }
  }

  async #copyPrograms (host: Machine): Promise<void> {
    for (const [path, source] of Object.entries(this.#programs)) await host.copy(source, path)
  }

  /** Adds an event that ends now to the history, and prints it as progress. */
  record (type: Event['type'], name: string, hosts: readonly Machine[], detail: string, startMs = nowMs()): void {
    const event = { type, name, hosts: hosts.map(host => host.name), detail, startMs, endMs: nowMs() }
    this.history.events.push(event)
    console.error(type === 'violation' ? formatEvent(event) : formatEvent(event).split('\n')[0])
  }

  /** Records that a promise was broken. */
  reportViolation (rule: string, detail: string): void {
    this.record('violation', rule, [], detail)
  }

  /** Records that a promise could not be checked. The run counts these, and does not take them for kept. */
  reportUnchecked (rule: string, detail: string): void {
    this.record('unchecked', rule, [], detail)
  }

  /** Like {@link reportUnchecked}, but the run fails unless a fault or a command explains it. */
  reportFailedStep (rule: string, { name }: Machine, detail: string, startMs: number): void {
    this.failedSteps.push({ host: name, detail, startMs, endMs: nowMs() })
    this.reportUnchecked(rule, `${name}: ${detail}`)
  }

  get violations (): Event[] {
    return this.history.events.filter(({ type }) => type === 'violation')
  }

  get unchecked (): Event[] {
    return this.history.events.filter(({ type }) => type === 'unchecked')
  }

  /** Returns the clusters that are serving now, with the names of the hosts that serve each. */
  listServingNames (sinceMs = nowMs() - RECENT_MS): Map<string, Set<string>> {
    return listServing(this.history.operations, sinceMs)
  }

  /** Returns the hosts that are serving any cluster now. */
  listServingHosts (): Machine[] {
    const clusters = [...this.listServingNames().values()]
    return clusters.flatMap(names => this.hosts.filter(({ name }) => names.has(name)))
  }
}

/** Runs commands as an operator would, and records them under one name. */
export class Operator {
  readonly testbed: Testbed
  readonly #type: 'command' | 'remedy'
  readonly #name: string

  constructor (testbed: Testbed, type: 'command' | 'remedy', name: string) {
    this.testbed = testbed
    this.#type = type
    this.#name = name
  }

  /**
   * Runs a command. `lockkeeper` is the operator's own copy, which no fault damages.
   * @param token is passed in the environment, where it counts as unset if it is empty
   */
  async run (host: Machine, command: string, token = ''): Promise<Result> {
    const startMs = nowMs()
    const program = command.replace(/^lockkeeper /, './lockkeeper ')
    const timeout = `timeout --kill-after=30 ${COMMAND_TIMEOUT_SECONDS}`
    const result = await host.run(`LOCKKEEPER_TOKEN=${token} ${timeout} ${program} < /dev/null`)
    const shown = command.replace(ETCDCTL, 'etcdctl').replace(/ +/g, ' ')
    const detail = `${shown}: exit ${result.code}\n${result.output.trim()}`
    this.testbed.record(this.#type, this.#name, [host], detail, startMs)
    if (nowMs() - startMs >= COMMAND_TIMEOUT_SECONDS * 1_000) {
      this.testbed.reportViolation('commands end', `\`${command}\` hung on ${host.name}`)
    }
    return result
  }

  /**
   * Installs a member with a new token from the first serving host that can create one. If the installer asks for
   * another version of etcd, follows that remedy.
   * @param options.issuers the hosts to ask for the token. Default: all that are serving
   */
  async join (
    host: Machine,
    { flags = '', tokenFlags = '', issuers = this.testbed.listServingHosts() } = {}
  ): Promise<void> {
    const token = await this.createToken(tokenFlags, issuers)
    if (token === undefined) return
    const command = `lockkeeper install member ${INSTALLER_TIMEOUT} ${flags}`
    const result = await this.run(host, command, token)
    const versionOption = /To join, run `lockkeeper install member (--etcd-version \S+)`/.exec(result.output)?.[1]
    if (versionOption !== undefined) await this.run(host, `${command} ${versionOption}`, token)
  }

  /** Returns a join token from the first host that can create one. */
  async createToken (flags: string, issuers = this.testbed.listServingHosts()): Promise<string | undefined> {
    for (const issuer of issuers) {
      const { code, output } = await issuer.run(`./lockkeeper token create ${flags} 2> /dev/null`)
      if (code !== 0) continue
      this.testbed.tokens.push(output.trim())
      return output.trim()
    }
    this.testbed.record(this.#type, this.#name, [], 'no host can create a token')
    return undefined
  }

  /**
   * Restores a backup, and checks that the new cluster has what was acknowledged before the backup.
   * @returns whether the restore succeeded
   */
  async restore (host: Machine, { path, marker }: Backup, flags = ''): Promise<boolean> {
    const startMs = nowMs()
    try {
      await host.copy(path, '/root/restore.tgz')
    } catch (error) {
      this.testbed.reportFailedStep('durability', host, `it got no backup to restore: ${errorMessage(error)}`, startMs)
      return false
    }
    const code = await this.runRestore(host, `${flags} restore.tgz`)
    if (code !== 0) return false
    await checkMarker(this.testbed, host, marker)
    return true
  }

  /** Returns the exit code of a restore. If it is forced, this operator also names the clusters that it asks for. */
  async runRestore (host: Machine, args: string): Promise<number | null> {
    const consent = args.includes('--force') ? '--yes --assume-lost' : '--yes'
    // This operator only ever recovers, so a copy takes the place of its original.
    const command = `lockkeeper restore ${consent} --keep-ca ${INSTALLER_TIMEOUT} ${args}`
    const { code, output } = await this.run(host, command)
    if (!output.includes('--force does not stop')) return code
    const clusterIds = output.match(/(?<=cluster )[0-9a-f]+(?= has |, which is running)/gi) ?? []
    return (await this.run(host, `${command} --replace-cluster ${clusterIds.join(',')}`)).code
  }
}

async function checkMarker (testbed: Testbed, host: Machine, marker: string | undefined): Promise<void> {
  if (marker === undefined) {
    testbed.reportUnchecked('durability', `the backup that ${host.name} restored has no marker`)
    return
  }
  const startMs = nowMs()
  const { code, output } = await host.run(`${ETCDCTL} get ${marker}`)
  if (code !== 0) testbed.reportFailedStep('durability', host, `reading ${marker} failed: ${output.trim()}`, startMs)
  else if (!output.includes(marker)) testbed.reportViolation('durability', `the backup has lost ${marker}`)
}
