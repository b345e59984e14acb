/**
 * Real etcd processes for tests, on free ports and in data directories of their own. They end with the test: killed at
 * teardown, or by the kernel if the test's process dies without one.
 */
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { findEtcd } from '../../src/etcd/process/binary.ts'
import { UnexpectedExitError, spawnEtcd } from './etcd-process.ts'
import type { EtcdProcess, ExitStatus } from './etcd-process.ts'
import { findFreePort } from '../../src/lib/free-port.ts'
import { freeUrl } from './free-url.ts'
import { until } from './until.ts'

/** The part of tap's `t` that the helpers need. */
export interface Teardown {
  teardown: (fn: () => unknown) => void
}

/** PEM files; with them etcd speaks mutual TLS on both its ports. */
export interface EtcdTls {
  readonly ca: string
  readonly cert: string
  readonly key: string
}

export interface MemberOptions {
  readonly name: string
  /** Where it listens for peers and what it advertises to them. Default: a free port on 127.0.0.1. */
  readonly peerUrl?: string
  /** Where it listens for peers, when they reach it through a proxy at `peerUrl`. Default: `peerUrl`. */
  readonly listenPeerUrl?: string
  /** Where it listens for clients. Default: a free port on 127.0.0.1. */
  readonly clientUrl?: string
  /** The client URL that it advertises. Default: `clientUrl`. In a k0s cluster all members advertise the same one. */
  readonly advertiseClientUrl?: string
  /** `name=peerUrl` entries, as the join answer has them. Default: itself alone. */
  readonly initialCluster?: readonly string[]
  readonly state?: 'new' | 'existing'
  /** Default: a new directory, removed at teardown. */
  readonly dataDir?: string
  readonly tls?: EtcdTls
  /** Further etcd flags. */
  readonly extraArgs?: readonly string[]
  /** Default: `etcdForTests()`. */
  readonly binary?: string
}

export interface TestMember {
  readonly name: string
  readonly dataDir: string
  readonly clientUrl: string
  readonly peerUrl: string
  /** `name=peerUrl` */
  readonly initialClusterEntry: string
  /** Of the process that ran last. */
  readonly pid: number
  readonly running: boolean
  /** Settles when the process that ran last is gone. */
  readonly exited: Promise<ExitStatus>
  /** Resolves once it has published its name and serves clients; rejects with its log when it exits before. */
  ready: () => Promise<void>
  /** Ends it by SIGTERM and waits until it is gone. */
  stop: () => Promise<ExitStatus>
  /** Ends it by SIGKILL and waits until it is gone. */
  kill9: () => Promise<ExitStatus>
  /** Sends SIGSTOP and waits until it has stopped: it answers nothing any more, but its connections stay open. */
  freeze: () => Promise<void>
  thaw: () => void
  /** Starts it again with the same flags on the same data directory, after it has gone. */
  restart: () => void
  /** Empties its data directory, as a lost disk does. Only while it does not run. */
  wipe: () => Promise<void>
  /** Everything that it has written since the first start. */
  log: () => string
  /** Resolves with the line when a line that matches has been or is written. */
  waitForLog: (pattern: RegExp) => Promise<string>
}

export interface ClusterOptions {
  /** Default 1: such a cluster takes members at once, a bigger one needs 5 s to settle. */
  readonly size?: number
  readonly tls?: EtcdTls
  readonly extraArgs?: readonly string[]
  /** All members advertise the first one's client URL, as all members of a k0s cluster advertise 127.0.0.1:2379. */
  readonly advertiseSameClientUrl?: boolean
  readonly binary?: string
}

export interface TestCluster {
  readonly members: readonly TestMember[]
  /** The only, or first, member. */
  readonly first: TestMember
  /** Client URLs. */
  readonly endpoints: readonly string[]
  readonly initialCluster: readonly string[]
}

/**
 * What a joining etcd logs before it exits because no peer has described the cluster in time (about a second each).
 * That happens on a busy machine, and a supervisor would start it again.
 */
const PEERS_TOO_SLOW =
  /cannot fetch cluster info from peer urls|could not retrieve cluster information from the given URLs/

/** The etcd that the tests run: what `serve` would run. */
export async function findTestEtcd (): Promise<string> {
  const found = await findEtcd()
  if (!found.ok) throw new Error(found.message)
  return found.etcd.path
}

/** Starts `size` voters and waits until they serve. Tries again when another process has taken one of the ports. */
export async function startCluster (t: Teardown, options: ClusterOptions = {}): Promise<TestCluster> {
  for (let attempt = 1; ; attempt++) {
    const members = await launchCluster(t, options)
    const outcomes = await Promise.allSettled(members.map(member => member.ready()))
    const failed = outcomes.find(outcome => outcome.status === 'rejected')
    if (failed === undefined) {
      const [first] = members
      if (first === undefined) throw new RangeError('a cluster has at least one member')
      return {
        members,
        first,
        endpoints: members.map(member => member.clientUrl),
        initialCluster: members.map(member => member.initialClusterEntry)
      }
    }
    await Promise.all(members.map(member => member.kill9()))
    if (attempt === 3 || !portWasTaken(failed.reason)) throw failed.reason
  }
}

/** Starts all members at once: with `--initial-cluster-state new` none serves before a quorum of them runs. */
async function launchCluster (t: Teardown, options: ClusterOptions): Promise<TestMember[]> {
  const scheme = options.tls === undefined ? 'http' : 'https'
  const seats = await Promise.all(Array.from({ length: options.size ?? 1 }, async (_, index) => ({
    name: `m${index + 1}`,
    peerUrl: await freeUrl(scheme),
    clientUrl: await freeUrl(scheme)
  })))
  const initialCluster = seats.map(seat => `${seat.name}=${seat.peerUrl}`)
  const advertiseClientUrl = options.advertiseSameClientUrl === true ? seats[0]?.clientUrl : undefined
  return await Promise.all(seats.map(seat => startMember(t, {
    ...seat,
    initialCluster,
    state: 'new',
    ...advertiseClientUrl === undefined ? {} : { advertiseClientUrl },
    ...options.tls === undefined ? {} : { tls: options.tls },
    ...options.extraArgs === undefined ? {} : { extraArgs: options.extraArgs },
    ...options.binary === undefined ? {} : { binary: options.binary }
  })))
}

/** Starts one etcd process and returns at once: await `ready()` for more. */
export async function startMember (t: Teardown, options: MemberOptions): Promise<TestMember> {
  const { name } = options
  const scheme = options.tls === undefined ? 'http' : 'https'
  const peerUrl = options.peerUrl ?? await freeUrl(scheme)
  const clientUrl = options.clientUrl ?? `${scheme}://127.0.0.1:${await findFreePort()}`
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

  const earlier: EtcdProcess[] = []
  let ended = false
  let current = launch()
  function launch (): EtcdProcess {
    const process = spawnEtcd(binary, args)
    void process.exited.then(() => {
      if (options.state === 'existing' && !ended && process === current && PEERS_TOO_SLOW.test(process.log())) again()
    })
    return process
  }
  function again (): void {
    earlier.push(current)
    current = launch()
  }
  async function end (signal: 'SIGTERM' | 'SIGKILL'): Promise<ExitStatus> {
    ended = true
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
    await end('SIGKILL')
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
    stop: () => end('SIGTERM'),
    kill9: () => end('SIGKILL'),
    freeze: async () => {
      current.signal('SIGSTOP')
      await until(`${name} stands still`, () => isStopped(current.pid))
    },
    thaw: () => { current.signal('SIGCONT') },
    restart: () => {
      if (current.running) throw new Error(`${name} still runs`)
      ended = false
      again()
    },
    wipe: async () => {
      if (current.running) throw new Error(`${name} still runs`)
      await rm(dataDir, { recursive: true, force: true })
    },
    log: () => [...earlier, current].map(process => process.log()).join(''),
    waitForLog: pattern => current.waitForLog(pattern)
  }
}

/** A signal takes effect when the process is next scheduled, which takes a while on a busy machine. */
async function isStopped (pid: number): Promise<boolean> {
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

function portWasTaken (reason: unknown): boolean {
  return reason instanceof UnexpectedExitError && reason.log.includes('address already in use')
}
