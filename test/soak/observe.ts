/** Reads the true state of the hosts: from their disks, their processes and etcd, and never from Lockkeeper. */
import { lstatSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { readWalMetadata } from '../../src/member/storage/wal.ts'
import type { Machine } from '../support/machines.ts'
import { findMembers, nowMs, overlaps } from './history.ts'
import type { Member } from './history.ts'
import { mayIssueNotice } from './rules.ts'
import { ETCDCTL } from './testbed.ts'
import type { Testbed } from './testbed.ts'

/** Long enough for every working client to write. */
const SAMPLE_MS = 2_000
const SETTINGS_KEY = '/lockkeeper/settings'

export interface Replica {
  readonly host: Machine
  readonly clusterId: string
  readonly memberId: string
}

/** Reports whether a service starts when the host boots. Works while the host is off. */
export function isInstalled ({ diskDir }: Machine, unit: 'etcd' | 'lockkeeper'): boolean {
  const directory = join(diskDir, 'etc/systemd/system/multi-user.target.wants')
  // In the overlay, a deleted file or directory is a device.
  const isDirectory = lstatSync(directory, { throwIfNoEntry: false })?.isDirectory() === true
  const link = isDirectory ? lstatSync(join(directory, `${unit}.service`), { throwIfNoEntry: false }) : undefined
  return link?.isSymbolicLink() === true
}

/** Lists the installed members that have their data. */
export async function listReplicas ({ hosts }: Testbed): Promise<Replica[]> {
  const replicas = await Promise.all(hosts.filter(host => isInstalled(host, 'etcd')).map(async host =>
    readWalMetadata(join(host.diskDir, 'var/lib/etcd/etcd/member/wal')).then(ids => ({ host, ...ids }), () => [])))
  return replicas.flat()
}

/**
 * Reports whether an operator's command has stopped a member, which then waits for `member unfence`. The fence must
 * date from a `restore` or a `fence`, or from a command on its host whose rollback may have written it again.
 */
export async function isStoppedByCommand ({ history }: Testbed, { name, diskDir }: Machine): Promise<boolean> {
  const path = join(diskDir, 'var/lib/etcd/fenced.json')
  const fence = await Promise.all([readFile(path, 'utf8'), stat(path)]).catch(() => undefined)
  if (fence === undefined) return false
  const [text, { mtimeMs }] = fence
  const atMs = mtimeMs - Date.now() + nowMs()
  const commands = history.events.filter(event => event.type !== 'fault' &&
    (mayIssueNotice(event) || event.hosts.includes(name)) && overlaps(event, { startMs: atMs, endMs: atMs }))
  return commands.length > 0 && (JSON.parse(text) as { cause: string }).cause === 'command'
}

/** Returns the host at a member's peer URL. */
export function findHost ({ hosts }: Testbed, { peerUrl }: Member): Machine | undefined {
  return hosts.find(({ address }) => address === new URL(peerUrl).hostname)
}

/**
 * Describes what keeps the cluster from being whole. It is whole if it is the only one, and if every member is a
 * voter that accepts writes, runs with the cluster's settings, and has its join API ready.
 */
export async function listDefects (testbed: Testbed): Promise<string[]> {
  const sinceMs = nowMs()
  await sleep(SAMPLE_MS)
  const { operations } = testbed.history
  const [clusterId, ...others] = testbed.listServing(sinceMs).keys()
  if (clusterId === undefined) return ['no cluster serves']
  if (others.length > 0) return [`clusters ${[clusterId, ...others].join(' and ')} both serve`]
  const writes = operations.filter(op => op.kind === 'put' && op.clusterId === clusterId && op.endMs > sinceMs)
  const defects = await Promise.all(findMembers(operations, clusterId).map(async member => {
    const host = findHost(testbed, member)
    if (host === undefined) return `a member has moved to ${member.peerUrl}`
    if (member.isLearner) return `${host.name} is a learner`
    if (!writes.some(({ client }) => client === host.name)) return `${host.name} accepts no writes`
    if (isInstalled(host, 'lockkeeper') && !await isApiReady(host)) return `the join API of ${host.name} is not ready`
    return (await listDriftingFlags(host)).map(flag => `${host.name} does not run with the cluster's ${flag}`)
  }))
  return defects.flat()
}

async function isApiReady (host: Machine): Promise<boolean> {
  return (await host.run(`curl --insecure --fail --max-time 5 https://${host.address}:9443/readyz`)).code === 0
}

/** Compares the settings that are stored in etcd with the environment of the etcd process. */
async function listDriftingFlags (host: Machine): Promise<string[]> {
  const stored = await host.run(`${ETCDCTL} get ${SETTINGS_KEY} --print-value-only`)
  const environment = await host.run('tr "\\0" "\\n" < /proc/$(systemctl show --value --property=MainPID etcd)/environ')
  if (stored.code !== 0 || environment.code !== 0) return []
  const settings = JSON.parse(stored.output === '' ? '{}' : stored.output) as Record<string, string>
  return Object.entries(settings).flatMap(([name, value]) => {
    if (!/^(quota|heartbeat|election|max-request|auto-compaction)-/.test(name)) return []
    const variable = `ETCD_${name.toUpperCase().replaceAll('-', '_')}=${value}`
    return environment.output.split('\n').includes(variable) ? [] : name
  })
}

/** Returns each host's hash of the key-value store at one revision, or undefined if a compaction interfered. */
export async function readHashes (hosts: readonly Machine[]): Promise<number[] | undefined> {
  interface Response { readonly header: { revision: number }, readonly hash: number, readonly compact_revision: number }
  const readHash = async (host: Machine, revision: number): Promise<Response> => {
    const output = await host.mustRun(`${ETCDCTL} endpoint hashkv --rev=${revision} --write-out=json`)
    return (JSON.parse(output) as [{ HashKV: Response }])[0].HashKV
  }
  const { header } = await readHash(hosts[0] as Machine, 0)
  const responses = await Promise.all(hosts.map(async host => readHash(host, header.revision)))
  const isComparable = new Set(responses.map(response => response.compact_revision)).size === 1
  return isComparable ? responses.map(({ hash }) => hash) : undefined
}
