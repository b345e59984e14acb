/**
 * Adds members to a cluster in different ways, and times the joins. All methods are timed by one observer of etcd's
 * member list, so no figure depends on what Lockkeeper reports about itself.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { startProbe } from '../../../demo/probe.ts'
import { startMember } from '../../support/etcd.ts'
import type { Teardown, TestMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createRawClient } from '../../support/raw-client.ts'
import type { RawClient } from '../../support/raw-client.ts'
import {
  createBearerToken, createJoinToken, joinByPolling, startProcess, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'

/** The observer's resolution, and the bare loop's retry interval. */
const POLL_INTERVAL_MS = 20
const CONTROLLER = join(import.meta.dirname, 'controller.mjs')

/** Joins the named nodes, and resolves when all of them serve clients. */
export type JoinNodes = (nodes: readonly string[]) => Promise<void>
/** Does the untimed preparation, such as starting a server, for joining the cluster of `first`. */
export type JoinMethod = (scope: Teardown, first: TestMember) => Promise<JoinNodes>

/** The baseline: one process calls MemberAdd and MemberPromote in turn, with no lock and no safety checks. */
export const bareLoop: JoinMethod = async (scope, first) => {
  const client = createRawClient(scope, first.clientUrl)
  return async nodes => {
    const initialCluster = [first.initialClusterEntry]
    const members: TestMember[] = []
    for (const name of nodes) {
      const peerUrl = await freeUrl()
      const { id } = await retry(async () => client.addLearner(peerUrl))
      initialCluster.push(`${name}=${peerUrl}`)
      const member = await startMember(scope, { name, peerUrl, initialCluster: [...initialCluster], state: 'existing' })
      members.push(member)
      // If etcd exits, `ready` rejects with its log. Otherwise, the promotion would time out and hide the cause.
      const promoted = retry(async () => client.promote(id))
      await Promise.race([promoted, member.ready().then(async () => promoted)])
    }
    await Promise.all(members.map(async member => member.ready()))
  }
}

/** Concurrent clients that behave like k0s: each repeats its request until it is admitted, then starts etcd. */
export const joinApi: JoinMethod = async (scope, first) => {
  const server = await attachServer(scope, first)
  const token = await createBearerToken(server)
  return async nodes => { await Promise.all(nodes.map(async node => joinByPolling(scope, server, token, node))) }
}

/** Concurrent `lockkeeper join` processes. Their startup and preflight checks are part of the measurement. */
export const joinCommand: JoinMethod = async (scope, first) => prepareJoiners(scope, await attachServer(scope, first))

/** Concurrent programs that call `runMember`, measured like {@link joinCommand}. They need the built library. */
export const joinProgram: JoinMethod = async (scope, first) => {
  const token = await createJoinToken(await attachServer(scope, first))
  return async nodes => {
    await Promise.all(nodes.map(async node => {
      const args = [CONTROLLER, token, node, await temporaryDirectory(scope), await freeUrl()]
      const program = startProcess(scope, [process.execPath, ...args], { NODE_OPTIONS: '' }, 'SIGTERM')
      await program.waitFor('its promotion', () => /^voter/.exec(program.stdout()) ?? undefined)
    }))
  }
}

export async function attachServer (scope: Teardown, { clientUrl }: TestMember): Promise<TestServer> {
  return startServer(scope, { flags: [`--etcd-endpoints=${clientUrl}`] })
}

export async function prepareJoiners (scope: Teardown, server: TestServer): Promise<JoinNodes> {
  const token = await createJoinToken(server)
  return async nodes => {
    await Promise.all(nodes.map(async node => {
      const dataDir = await temporaryDirectory(scope)
      await startVoter(scope, token, `--name=${node}`, `--data-dir=${dataDir}`, `--peer-url=${await freeUrl()}`)
    }))
  }
}

/** Retries for up to 120 s, because etcd rejects changes until its voters are connected and the learner is in sync. */
async function retry<T> (operation: () => Promise<T>): Promise<T> {
  const deadlineMs = performance.now() + 120_000
  for (;;) {
    try {
      return await operation()
    } catch (error) {
      if (performance.now() > deadlineMs) throw error
      await sleep(POLL_INTERVAL_MS)
    }
  }
}

/** The milestones of one join, in milliseconds since the joiners were launched. */
export interface JoinTimes {
  readonly node: string
  readonly addedMs: number
  /** When the member published its name. */
  readonly startedMs: number
  /** When the member was both started and a voter. */
  readonly promotedMs: number
}

export interface JoinRun {
  /** On the `performance.now()` clock. */
  readonly launchedAtMs: number
  /** In order of admission. */
  readonly joins: readonly JoinTimes[]
  /** Until every new member was a voter and served clients. */
  readonly totalMs: number
  /** Failed client requests to the first member during the run (20 per second, 1 s timeout). */
  readonly failedRequests: number
}

/** Joins `count` nodes to the one-member cluster of `first`, and times them. */
export async function timeJoins (
  scope: Teardown, first: TestMember, joinNodes: JoinNodes, count: number
): Promise<JoinRun> {
  const client = createRawClient(scope, first.clientUrl)
  await client.list()
  const done = new AbortController()
  const stopProbe = startProbe(first.clientUrl, done.signal, () => undefined)
  const launchedAtMs = performance.now()
  try {
    const nodes = Array.from({ length: count }, (_, index) => `node-${index + 1}`)
    const [joins] = await Promise.all([observeJoins(client, first, count, done.signal), joinNodes(nodes)])
    const totalMs = performance.now() - launchedAtMs
    return { launchedAtMs, joins, totalMs, failedRequests: (await stopProbe()).failures }
  } finally {
    done.abort()
  }
}

async function observeJoins (
  client: RawClient, first: TestMember, count: number, signal: AbortSignal
): Promise<JoinTimes[]> {
  const startMs = performance.now()
  const addedMs = new Map<string, number>()
  const startedMs = new Map<string, number>()
  const joins = new Map<string, JoinTimes>()
  while (joins.size < count) {
    await sleep(POLL_INTERVAL_MS, undefined, { signal })
    const members = await client.list()
    const nowMs = performance.now() - startMs
    for (const { id, name, isLearner } of members) {
      if (name === first.name || joins.has(id)) continue
      if (!addedMs.has(id)) addedMs.set(id, nowMs)
      if (name === '') continue
      if (!startedMs.has(id)) startedMs.set(id, nowMs)
      if (isLearner) continue
      joins.set(id, { node: name, addedMs: addedMs.get(id)!, startedMs: startedMs.get(id)!, promotedMs: nowMs })
    }
  }
  return [...joins.values()].sort((a, b) => a.addedMs - b.addedMs)
}
