/** Reads the true state of the hosts: from their disks, their processes and etcd, and never from Lockkeeper. */
import { lstatSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { hasErrorCode } from '../../../src/lib/errors.ts'
import { readWalMetadata } from '../../../src/member/storage/wal.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { findMembers, nowMs, overlaps } from './history.ts'
import type { Member } from './history.ts'
import { mayIssueNotice } from './rules.ts'
import { ETCDCTL } from './testbed.ts'
import type { Testbed } from './testbed.ts'

/** Long enough for every working client to write. */
const SAMPLE_MS = 2_000
const SETTINGS_KEY = '/lockkeeper/settings'
/** Matches the settings that are flags of etcd. */
const ETCD_FLAG = /^(quota|heartbeat|election|max-request|auto-compaction)-/

export interface Replica {
  readonly host: Machine
  readonly clusterId: string
  readonly memberId: string
}

/** Reports whether a service starts when the host boots. Works while the host is off, but not while it loses power. */
export function isInstalled ({ diskDir }: Machine, unit: 'etcd' | 'lockkeeper'): boolean {
  const directory = join(diskDir, 'etc/systemd/system/multi-user.target.wants')
  // In the overlay, a deleted file or directory is a device.
  const isDirectory = lstatSync(directory, { throwIfNoEntry: false })?.isDirectory() === true
  const link = isDirectory ? lstatSync(join(directory, `${unit}.service`), { throwIfNoEntry: false }) : undefined
  return link?.isSymbolicLink() === true
}

/** Lists the hosts on which etcd is installed. Unlike {@link isInstalled}, it may overlap with a power cut. */
export async function listMemberHosts ({ hosts }: Testbed): Promise<Machine[]> {
  const members: Machine[] = []
  for (const host of hosts) {
    await host.waitForDisk()
    if (isInstalled(host, 'etcd')) members.push(host)
  }
  return members
}

/** A rejection handler for a file on a host's disk that may not exist. Any other error is no evidence of that. */
function ignoreMissing (error: unknown): undefined {
  const cause = error instanceof Error ? error.cause ?? error : error
  // In the overlay, a deleted directory is a device.
  if (hasErrorCode(cause, 'ENOENT', 'ENOTDIR')) return undefined
  throw error
}

/** Lists the installed members that have their data. Throws if a disk stays unreadable. */
export async function listReplicas ({ hosts }: Testbed): Promise<Replica[]> {
  return until('the members\' disks can be read', async () => {
    const replicas: Replica[] = []
    for (const host of hosts.filter(host => isInstalled(host, 'etcd'))) {
      const ids = await readWalMetadata(join(host.diskDir, 'var/lib/etcd/etcd/member/wal')).catch(ignoreMissing)
      if (ids !== undefined) replicas.push({ host, ...ids })
    }
    return replicas
  })
}

/**
 * Reports whether an operator's command has stopped a member, which then waits for `member unfence`. The fence must
 * date from a `restore` or a `fence`, or from a command on its host whose rollback may have written it again.
 */
export async function isStoppedByCommand ({ history }: Testbed, { name, diskDir }: Machine): Promise<boolean> {
  const path = join(diskDir, 'var/lib/etcd/fenced.json')
  const text = await readFile(path, 'utf8').catch(ignoreMissing)
  const stats = await stat(path).catch(ignoreMissing)
  if (text === undefined || stats === undefined) return false
  const { cause } = JSON.parse(text) as { cause: string }
  if (cause !== 'command') return false

  const writtenAtMs = stats.mtimeMs - Date.now() + nowMs()
  const moment = { startMs: writtenAtMs, endMs: writtenAtMs }
  const running = history.events.filter(event => event.type !== 'fault' && overlaps(event, moment))
  return running.some(event => mayIssueNotice(event) || event.hosts.includes(name))
}

/** Returns the host at a member's peer URL. */
export function findHost ({ hosts }: Testbed, { peerUrl }: Member): Machine | undefined {
  return hosts.find(({ address }) => address === new URL(peerUrl).hostname)
}

/**
 * Describes what keeps the cluster from being whole. It is whole if it is the only one, and if every member is a
 * voter that accepts writes, runs with the cluster's settings, and has its join API ready.
 *
 * No fault is in effect here, so a member that accepts writes must let itself be examined. If one does not, the sample
 * is repeated, and in the end this throws.
 */
export async function listDefects (testbed: Testbed): Promise<string[]> {
  return until('the cluster can be observed', async () => sampleDefects(testbed))
}

async function sampleDefects (testbed: Testbed): Promise<string[]> {
  const sinceMs = nowMs()
  await sleep(SAMPLE_MS)
  const { operations } = testbed.history
  const [clusterId, ...others] = testbed.listServingNames(sinceMs).keys()
  if (clusterId === undefined) return ['no cluster serves']
  if (others.length > 0) return [`clusters ${[clusterId, ...others].join(' and ')} both serve`]
  const members = findMembers(operations, clusterId)
  if (members.length === 0) throw new Error(`no client has read the members of cluster ${clusterId}`)
  const writes = operations.filter(op => op.kind === 'put' && op.clusterId === clusterId && op.endMs > sinceMs)
  const defects = await Promise.all(members.map(async member => {
    const host = findHost(testbed, member)
    if (host === undefined) return `a member has moved to ${member.peerUrl}`
    if (member.isLearner) return `${host.name} is a learner`
    if (!writes.some(({ client }) => client === host.name)) return `${host.name} accepts no writes`
    if (isInstalled(host, 'lockkeeper') && !await isApiReady(host)) return `the join API of ${host.name} is not ready`
    const flags = await listDriftingFlags(host)
    return flags.map(flag => `${host.name} does not run with the cluster's ${flag}`)
  }))
  return defects.flat()
}

async function isApiReady (host: Machine): Promise<boolean> {
  return (await host.run(`curl --insecure --fail --max-time 5 https://${host.address}:9443/readyz`)).code === 0
}

/** Reads the settings that are stored in etcd. */
export async function readSettings (host: Machine): Promise<Record<string, string>> {
  const stored = await host.mustRun(`${ETCDCTL} get ${SETTINGS_KEY} --print-value-only`)
  return JSON.parse(stored === '' ? '{}' : stored) as Record<string, string>
}

/** Compares the settings that are stored in etcd with the environment of the etcd process. */
async function listDriftingFlags (host: Machine): Promise<string[]> {
  const settings = await readSettings(host)
  const environment = await host.mustRun('cat /proc/$(systemctl show --value --property=MainPID etcd)/environ')
  const variables = environment.split('\0')
  return Object.keys(settings).filter(name => {
    const variable = `ETCD_${name.toUpperCase().replaceAll('-', '_')}=${settings[name]}`
    return ETCD_FLAG.test(name) && !variables.includes(variable)
  })
}

/** Returns each host's hash of the key-value store at one revision, or undefined if a compaction interfered. */
export async function readHashes (hosts: readonly Machine[]): Promise<number[] | undefined> {
  interface Response { readonly header: { revision: number }, readonly hash: number, readonly compact_revision: number }
  const readHash = async (host: Machine, revision: number): Promise<Response> => {
    const output = await host.mustRun(`${ETCDCTL} endpoint hashkv --rev=${revision} --write-out=json`)
    return (JSON.parse(output) as [{ HashKV: Response }])[0].HashKV
  }
  const [first, second] = hosts
  if (first === undefined || second === undefined) throw new Error('there are no two members to compare')
  const { header } = await readHash(first, 0)
  const responses = await Promise.all(hosts.map(async host => readHash(host, header.revision)))
  const isComparable = new Set(responses.map(response => response.compact_revision)).size === 1
  return isComparable ? responses.map(({ hash }) => hash) : undefined
}
