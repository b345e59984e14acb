/** A host of the table of pairs. It has its own network, processes and /var/lib, and can be switched off. */
import { spawn } from 'node:child_process'
import type { ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { CommandResult } from '../audit/site.ts'
import type { Host as NetworkHost } from '../../support/hosts.ts'
import { unwrapMessages } from '../../support/unwrap.ts'
import type { Programs, Release } from './programs.ts'

/** Where every host mounts the directory that stands in for the operator's workstation. */
export const SHARED_DIR = '/srv'
const NODE_DIR = '/var/lib/lockkeeper'
const CONTROLLER_DIR = '/var/lib/controller'
const COMMAND_TIMEOUT_SECONDS = 240

/** What a copy of a host keeps, besides its disk. */
export interface HostConfig {
  release: Release
  /** `node` is `lockkeeper run`, and `controller` is a program with `lockkeeper/client`. */
  program: 'node' | 'controller'
  /** The options that the program gets at every start. Undefined if nothing starts when the host boots. */
  options: string | undefined
  /** Which CA it signs with. The first is 0, and each new one has the next number. */
  ca: number
}

export interface HostEnvironment {
  readonly programs: Programs
  readonly sharedDir: string
  readonly log: (line: string) => void
}

export class Process {
  readonly exited: Promise<number>
  hasExited = false
  readonly #child: ChildProcessWithoutNullStreams
  readonly #lines: string[] = []

  constructor (child: ChildProcessWithoutNullStreams, onLine?: (line: string) => void) {
    this.#child = child
    child.stdin.end()
    for (const input of [child.stdout, child.stderr]) {
      createInterface({ input }).on('line', line => {
        this.#lines.push(line)
        onLine?.(line)
      })
    }
    this.exited = once(child, 'close').then(([code]) => {
      this.hasExited = true
      return code as number | null ?? -1
    })
  }

  output (): string {
    return unwrapMessages(this.#lines.join('\n'))
  }

  /** Returns the last line that contains a text. */
  findLine (text: string): string | undefined {
    return this.#lines.findLast(line => line.includes(text))
  }

  /** `nsenter` and `unshare` pass no signal on, so this is the PID of the process that they have started. */
  async readPid (): Promise<number> {
    const { pid } = this.#child
    const children = await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8')
    if (children === '') throw new Error('the process has not started, or has exited')
    return Number.parseInt(children)
  }

  async stop (signal: NodeJS.Signals): Promise<void> {
    // It may exit by itself at any moment.
    await this.readPid().then(pid => process.kill(pid, signal)).catch(() => undefined)
    await this.exited
  }
}

export class Host {
  readonly name: string
  readonly address: string
  readonly network: NetworkHost
  config: HostConfig = { release: 'current', program: 'node', options: undefined, ca: 0 }
  /** The last start of the program since the host has booted. */
  service: Process | undefined
  readonly #environment: HostEnvironment
  #init: { readonly process: Process, readonly pid: number } | undefined

  constructor (network: NetworkHost, environment: HostEnvironment) {
    this.name = network.name
    this.address = network.address
    this.network = network
    this.#environment = environment
  }

  get isOn (): boolean {
    return this.#init !== undefined
  }

  get isRunning (): boolean {
    return this.service?.hasExited === false
  }

  /** The `--data-dir` of commands. */
  get dataDir (): string {
    return this.config.program === 'node' ? NODE_DIR : CONTROLLER_DIR
  }

  get memberDir (): string {
    return this.config.program === 'node' ? `${NODE_DIR}/member` : CONTROLLER_DIR
  }

  /** Returns the real path of a file in the member's directory. */
  locate (name: string): string {
    return join(this.network.varLibDir, this.memberDir.replace('/var/lib/', ''), name)
  }

  /** Switches the host on, and starts its program without waiting for it. Does nothing if it is on. */
  async boot (): Promise<void> {
    if (this.isOn) return
    const { namespace, varLibDir } = this.network
    const script = `mount --bind ${varLibDir} /var/lib && mount --bind ${this.#environment.sharedDir} ${SHARED_DIR} &&
      mount -t tmpfs tmpfs /run && hostname ${this.name} && ip link set eth0 up &&
      echo up && { sleep infinity & wait; }`
    const unshare = ['unshare', '--uts', '--pid', '--fork', '--kill-child', '--mount-proc']
    const child = spawn('ip', ['netns', 'exec', namespace, ...unshare, 'bash', '-c', script])
    const init = new Process(child)
    await Promise.race([once(child.stdout, 'data'), init.exited])
    if (init.hasExited) throw new Error(`${this.name} does not boot: ${init.output()}`)
    this.#init = { process: init, pid: await init.readPid() }
    this.#environment.log(`${this.name} boots`)
    if (this.config.options !== undefined) this.startService()
  }

  /** Kills all processes at once. The host is then silent. */
  async switchOff (): Promise<void> {
    const init = this.#init
    this.#init = undefined
    await this.network.exec(['ip', 'link', 'set', 'eth0', 'down'])
    await init?.process.stop('SIGKILL')
    await this.service?.exited
    this.service = undefined
    if (init !== undefined) this.#environment.log(`${this.name} is off`)
  }

  /** Gives a host that is off an empty disk. */
  async wipe (): Promise<void> {
    await rm(this.network.varLibDir, { recursive: true })
    await mkdir(this.network.varLibDir)
    this.config.options = undefined
  }

  /** Starts the host's program. `options` apply to this start only. */
  startService (options = ''): Process {
    const { programs, log } = this.#environment
    const program = this.config.program === 'node' ? 'lockkeeper run --log-level=debug' : programs.controller
    this.config.options ??= ''
    const command = `${program} --data-dir=${this.dataDir} ${this.config.options} ${options}`
    log(`${this.name} starts: ${command}`)
    this.service = this.start(`exec ${command}`, line => {
      if (!line.includes('"caller":')) log(`${this.name} logs: ${line}`)
    })
    return this.service
  }

  /** Starts a shell command. */
  start (command: string, onLine?: (line: string) => void): Process {
    if (this.#init === undefined) throw new Error(`${this.name} is off, and cannot run \`${command}\``)
    // tap would add its module loader to any environment that is passed to `spawn`.
    const env = ['env', '-i', `PATH=${this.#environment.programs.findPath(this.config.release)}`, 'HOME=/root']
    const namespaces = [`--target=${this.#init.pid}`, '--net', '--mount', '--uts', '--pid']
    return new Process(spawn('nsenter', [...namespaces, ...env, 'bash', '--norc', '-c', command]), onLine)
  }

  /** Runs a shell command to completion. */
  async run (command: string): Promise<CommandResult> {
    const running = this.start(command)
    const timer = setTimeout(() => { void running.stop('SIGKILL') }, COMMAND_TIMEOUT_SECONDS * 1_000)
    const code = await running.exited
    clearTimeout(timer)
    const output = running.output()
    this.#environment.log(`${this.name}$ ${command}: exit ${code}\n${output}`.trimEnd())
    return { code, output }
  }

  /** Like {@link run}, but returns the output, and throws if the command fails. */
  async mustRun (command: string): Promise<string> {
    const { code, output } = await this.run(command)
    if (code !== 0) throw new Error(`\`${command}\` exited with ${code} on ${this.name}: ${output}`)
    return output
  }
}
