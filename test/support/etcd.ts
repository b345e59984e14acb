/**
 * Runs real etcd processes for tests, on free ports and in temporary data directories. The processes are killed at
 * teardown, or by the kernel if the test process crashes.
 */
import { spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { findEtcd } from '../../src/member/etcd/binary.ts'
import { spawnEtcd, UnexpectedExitError } from './etcd-process.ts'
import type { EtcdProcess, ExitStatus } from './etcd-process.ts'
import { freeUrl } from './free-url.ts'
import { until } from './until.ts'

/** The part of tap's `t` that the helpers need. */
export interface Teardown {
  teardown: (fn: () => unknown) => void
}

/** Paths of the PEM files that enable mutual TLS on the client and peer ports. */
export interface EtcdTls {
  readonly ca: string
  readonly cert: string
  readonly key: string
}

export interface MemberOptions {
  readonly name: string
  /** The advertised peer URL. Default: a free port on 127.0.0.1. */
  readonly peerUrl?: string
  /** The peer listen URL, for tests that put a proxy at `peerUrl`. Default: `peerUrl`. */
  readonly listenPeerUrl?: string
  /** The client listen URL. Default: a free port on 127.0.0.1. */
  readonly clientUrl?: string
  /** The advertised client URL, which k0s sets to the same value on all members. Default: `clientUrl`. */
  readonly advertiseClientUrl?: string
  /** `name=peerUrl` entries, as in a join response. Default: only this member. */
  readonly initialCluster?: readonly string[]
  readonly state?: 'new' | 'existing'
  /** Default: a temporary directory, removed at teardown. */
  readonly dataDir?: string
  readonly tls?: EtcdTls
  /** Additional etcd flags. */
  readonly extraArgs?: readonly string[]
  /** Default: `findTestEtcd()`. */
  readonly binary?: string
}

export interface TestMember {
  readonly name: string
  readonly dataDir: string
  readonly clientUrl: string
  readonly peerUrl: string
  /** `name=peerUrl` */
  readonly initialClusterEntry: string
  /** The PID of the most recent process. */
  readonly pid: number
  readonly running: boolean
  /** Resolves when the most recent process exits. */
  readonly exited: Promise<ExitStatus>
  /** Waits until the member has published its name and serves clients. Rejects with its log if it exits first. */
  ready: () => Promise<void>
  /** Sends SIGTERM and waits for the process to exit. */
  stop: () => Promise<ExitStatus>
  /** Sends SIGKILL and waits for the process to exit. */
  kill9: () => Promise<ExitStatus>
  /** Sends SIGSTOP and waits until the process is suspended. Its connections stay open but unresponsive. */
  freeze: () => Promise<void>
  thaw: () => void
  /** Restarts an exited member with the same flags and data directory. */
  restart: () => void
  /** Deletes the data directory of an exited member, to simulate disk loss. */
  wipe: () => Promise<void>
  /** Returns the member's output across all restarts. */
  log: () => string
  /** Resolves with the current process's first matching log line, which may already have been written. */
  waitForLog: (pattern: RegExp) => Promise<string>
}

export interface ClusterOptions {
  /** Default: 1. A single voter accepts new members immediately; a larger cluster needs 5 s to stabilize. */
  readonly size?: number
  readonly tls?: EtcdTls
  readonly extraArgs?: readonly string[]
  /** Makes all members advertise the first member's client URL. This mimics k0s, where all use 127.0.0.1:2379. */
  readonly advertiseSameClientUrl?: boolean
  readonly binary?: string
}

export interface TestCluster {
  readonly members: readonly TestMember[]
  readonly first: TestMember
  /** Client URLs. */
  readonly endpoints: readonly string[]
  readonly initialCluster: readonly string[]
}

/**
 * A joining etcd logs this and exits if no peer returns the member list in time (about one second per peer). This
 * happens on a busy machine, so `startMember` restarts the process as a supervisor would.
 */
const PEER_TIMEOUT_LOG =
  /cannot fetch cluster info from peer urls|could not retrieve cluster information from the given URLs/
/** A joining etcd also exits if it asks a peer that has not yet applied its addition. */
const LAGGING_PEER_LOG = /member count is unequal/
/** A wrong `initialCluster` causes the same error, and must still fail. */
const MAX_RESTARTS_FOR_LAGGING_PEER = 50

/** Returns the path of the etcd binary that `lockkeeper run` would use. */
export async function findTestEtcd (): Promise<string> {
  const result = await findEtcd()
  if (!result.ok) throw new Error(result.message)
  return result.etcd.path
}

/** Starts `size` voters and waits until they serve clients. Retries if another process takes one of the ports. */
export async function startCluster (t: Teardown, options: ClusterOptions = {}): Promise<TestCluster> {
  for (let attempt = 1; ; attempt++) {
    const members = await launchCluster(t, options)
    const outcomes = await Promise.allSettled(members.map(member => member.ready()))
    const failed = outcomes.find(outcome => outcome.status === 'rejected')
    if (failed === undefined) {
      const [first] = members
      if (first === undefined) throw new RangeError('a cluster needs at least one member')
      return {
        members,
        first,
        endpoints: members.map(member => member.clientUrl),
        initialCluster: members.map(member => member.initialClusterEntry)
      }
    }
    await Promise.all(members.map(member => member.kill9()))
    if (attempt === 3 || !isPortConflict(failed.reason)) throw failed.reason
  }
}

/** Starts all members concurrently, because no member of a new cluster becomes ready until a quorum is running. */
async function launchCluster (t: Teardown, options: ClusterOptions): Promise<TestMember[]> {
  const scheme = options.tls === undefined ? 'http' : 'https'
  const configs = await Promise.all(Array.from({ length: options.size ?? 1 }, async (_, index) => ({
    name: `m${index + 1}`,
    peerUrl: await freeUrl(scheme),
    clientUrl: await freeUrl(scheme)
  })))
  const initialCluster = configs.map(config => `${config.name}=${config.peerUrl}`)
  const advertiseClientUrl = options.advertiseSameClientUrl === true ? configs[0]?.clientUrl : undefined
  return await Promise.all(configs.map(config => startMember(t, {
    ...config,
    initialCluster,
    state: 'new',
    ...advertiseClientUrl === undefined ? {} : { advertiseClientUrl },
    ...options.tls === undefined ? {} : { tls: options.tls },
    ...options.extraArgs === undefined ? {} : { extraArgs: options.extraArgs },
    ...options.binary === undefined ? {} : { binary: options.binary }
  })))
}

/** Starts one etcd process without waiting for it. Call `ready()` to wait until it serves clients. */
export async function startMember (t: Teardown, options: MemberOptions): Promise<TestMember> {
  const { name } = options
  const scheme = options.tls === undefined ? 'http' : 'https'
  const peerUrl = options.peerUrl ?? await freeUrl(scheme)
  const clientUrl = options.clientUrl ?? await freeUrl(scheme)
  const binary = options.binary ?? await findTestEtcd()
  const dataDir = options.dataDir ?? await mkdtemp(join(tmpdir(), 'lockkeeper-etcd-'))
  const entry = `${name}=${peerUrl}`
  const args = [
    `--name=${name}`,
    `--data-dir=${dataDir}`,
    `--listen-peer-urls=${options.listenPeerUrl ?? peerUrl}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--listen-client-urls=${clientUrl}`,
    `--advertise-client-urls=${options.advertiseClientUrl ?? clientUrl}`,
    `--initial-cluster=${(options.initialCluster ?? [entry]).join(',')}`,
    `--initial-cluster-state=${options.state ?? 'new'}`,
    ...options.tls === undefined ? [] : tlsFlags(options.tls),
    ...options.extraArgs ?? []
  ]

  const previousProcesses: EtcdProcess[] = []
  let isTerminated = false
  let current = launch()
  function launch (): EtcdProcess {
    const process = spawnEtcd(binary, args)
    void process.exited.then(() => {
      if (options.state !== 'existing' || isTerminated || process !== current) return
      const log = process.log()
      const mayPeerLag = LAGGING_PEER_LOG.test(log) && previousProcesses.length < MAX_RESTARTS_FOR_LAGGING_PEER
      if (mayPeerLag || PEER_TIMEOUT_LOG.test(log)) relaunch()
    })
    return process
  }
  function relaunch (): void {
    previousProcesses.push(current)
    current = launch()
  }
  async function terminate (signal: 'SIGTERM' | 'SIGKILL'): Promise<ExitStatus> {
    isTerminated = true
    return await current.terminate(signal)
  }
  async function ready (): Promise<void> {
    const process = current
    try {
      await process.ready()
    } catch (error) {
      if (process === current) throw error
      await ready()
    }
  }
  t.teardown(async () => {
    await terminate('SIGKILL')
    if (options.dataDir === undefined) await rm(dataDir, { recursive: true, force: true })
  })

  return {
    name,
    dataDir,
    clientUrl,
    peerUrl,
    initialClusterEntry: entry,
    get pid () { return current.pid },
    get running () { return current.running },
    get exited () { return current.exited },
    ready,
    stop: () => terminate('SIGTERM'),
    kill9: () => terminate('SIGKILL'),
    freeze: async () => {
      current.signal('SIGSTOP')
      await until(`${name} is suspended`, () => isSuspended(current.pid))
    },
    thaw: () => { current.signal('SIGCONT') },
    restart: () => {
      if (current.running) throw new Error(`cannot restart ${name}: it is still running`)
      isTerminated = false
      relaunch()
    },
    wipe: async () => {
      if (current.running) throw new Error(`cannot wipe ${name}: it is still running`)
      await rm(dataDir, { recursive: true, force: true })
    },
    log: () => [...previousProcesses, current].map(process => process.log()).join(''),
    waitForLog: pattern => current.waitForLog(pattern)
  }
}

/** Reports whether all threads are stopped. SIGSTOP does not stop a thread until that thread is next scheduled. */
async function isSuspended (pid: number): Promise<boolean> {
  const threads = await readdir(`/proc/${pid}/task`)
  const states = await Promise.all(threads.map(async id => readFile(`/proc/${pid}/task/${id}/stat`, 'utf8')))
  return states.every(stat => /\) T /.test(stat))
}

function tlsFlags (tls: EtcdTls): string[] {
  return [
    `--trusted-ca-file=${tls.ca}`,
    `--cert-file=${tls.cert}`,
    `--key-file=${tls.key}`,
    '--client-cert-auth',
    `--peer-trusted-ca-file=${tls.ca}`,
    `--peer-cert-file=${tls.cert}`,
    `--peer-key-file=${tls.key}`,
    '--peer-client-cert-auth'
  ]
}

function isPortConflict (reason: unknown): boolean {
  return reason instanceof UnexpectedExitError && reason.log.includes('address already in use')
}

/** Starts etcd with the environment file written by `join --etcd-env-file`, as the systemd unit does. */
export async function startEtcdFromEnvFile (t: Teardown, envFile: string): Promise<ChildProcess> {
  const lines = (await readFile(envFile, 'utf8')).split('\n').filter(line => line.startsWith('ETCD_'))
  const variables = lines.map(line => [line.slice(0, line.indexOf('=')), line.slice(line.indexOf('=') + 1)] as const)
  const etcd = spawn(await findTestEtcd(), { env: Object.fromEntries(variables), stdio: 'ignore' })
  t.teardown(() => etcd.kill('SIGKILL'))
  return etcd
}
