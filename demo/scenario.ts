/** The driver shared by both demo scenarios. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createEtcdHttpClient } from '../src/etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../src/etcd/probe/http-client.ts'
import { LockkeeperError } from '../src/lib/errors.ts'
import { allocateMember, extractLastError, fetchMembership, runDemoMember } from './member.ts'
import type { DemoMember, ReportedMembership } from './member.ts'
import { startProbe } from './probe.ts'
import type { Availability } from './probe.ts'
import { withSandbox } from './sandbox.ts'
import type { Sandbox } from './sandbox.ts'

const POLL_INTERVAL_MS = 100

/** Joins the cluster and runs the joiner's etcd until the sandbox closes. */
export type RunJoiner = (joiner: DemoMember, report: (message: string) => void) => Promise<never>

export interface Scenario {
  /** Starts a join API for the seed member's cluster, and returns a function that joins through it. */
  readonly startJoinApi: (sandbox: Sandbox, seed: DemoMember) => Promise<RunJoiner>
  /** Maximum time to wait for the joiners to become voters. */
  readonly timeoutMs: number
}

export interface ScenarioOptions {
  readonly etcdBinary: string
  readonly joinerCount: number
  readonly signal: AbortSignal
  /** Receives each progress message, with the time since the joiners started. */
  readonly onProgress: (elapsedMs: number, message: string) => void
}

export interface ScenarioResult extends Availability {
  /** The ID of the original cluster. */
  readonly clusterId: string
  /** The final number of voters in the original cluster. */
  readonly voters: number
  /** The final number of clusters. More than one means split brain. */
  readonly clusters: number
  readonly joiners: readonly JoinerOutcome[]
}

export interface JoinerOutcome {
  readonly name: string
  /** The cluster in which the joiner became a voter, or null if it never did. */
  readonly clusterId: string | null
  readonly voterAfterMs: number | null
  readonly lastMessage: string | null
}

/** Bootstraps a single-member cluster, starts all joiners concurrently, and measures availability while they join. */
export async function runScenario (scenario: Scenario, options: ScenarioOptions): Promise<ScenarioResult> {
  const { etcdBinary, signal } = options
  const client = createEtcdHttpClient({})
  try {
    return await withSandbox(etcdBinary, signal, async sandbox => runInSandbox(sandbox, client, scenario, options))
  } finally {
    client.close()
  }
}

async function runInSandbox (
  sandbox: Sandbox, client: EtcdHttpClient, scenario: Scenario, { joinerCount, onProgress }: ScenarioOptions
): Promise<ScenarioResult> {
  const { signal, supervise } = sandbox
  const seed = await allocateMember('m1')
  supervise(runDemoMember(sandbox, seed).then(exit => {
    throw new LockkeeperError(`etcd member m1 exited unexpectedly: ${extractLastError(exit)}`)
  }))
  const clusterId = (await waitUntilVoter(client, seed, Infinity, signal))?.clusterId ?? ''
  const runJoiner = await scenario.startJoinApi(sandbox, seed)
  const joiners = await Promise.all(Array.from({ length: joinerCount }, (_, index) => allocateMember(`m${index + 2}`)))

  const startedAtMs = performance.now()
  const elapsedMs = (): number => Math.round(performance.now() - startedAtMs)
  const report = (message: string): void => {
    // Failures during shutdown are expected.
    if (!signal.aborted) onProgress(elapsedMs(), message)
  }
  const stopProbe = startProbe(seed.clientUrl, signal, isAvailable => {
    report(isAvailable ? 'm1 is available again' : 'm1 is unavailable for reads and writes')
  })
  const outcomes = await Promise.all(joiners.map(async (joiner): Promise<JoinerOutcome> => {
    const { name } = joiner
    let lastMessage: string | null = null
    supervise(runJoiner(joiner, message => {
      if (message !== lastMessage) report(`${name} ${message}`)
      lastMessage = message
    }))
    const membership = await waitUntilVoter(client, joiner, startedAtMs + scenario.timeoutMs, signal)
    if (membership === undefined) return { name, clusterId: null, voterAfterMs: null, lastMessage }
    const voterAfterMs = elapsedMs()
    report(membership.clusterId === clusterId
      ? `${name} joined; the cluster now has ${membership.voterCount} voters`
      : `${name} bootstrapped a separate cluster (split brain)`)
    return { name, clusterId: membership.clusterId, voterAfterMs, lastMessage }
  }))
  return {
    clusterId,
    voters: (await fetchMembership(client, seed))?.voterCount ?? 0,
    clusters: new Set([clusterId, ...outcomes.flatMap(outcome => outcome.clusterId ?? [])]).size,
    ...await stopProbe(),
    joiners: outcomes
  }
}

/** Waits until a member is a voter in any cluster. Returns undefined if the deadline passes first. */
async function waitUntilVoter (
  client: EtcdHttpClient, member: DemoMember, deadlineMs: number, signal: AbortSignal
): Promise<ReportedMembership | undefined> {
  while (performance.now() < deadlineMs) {
    const membership = await fetchMembership(client, member)
    if (membership?.isVoter === true) return membership
    await sleep(POLL_INTERVAL_MS, undefined, { signal })
  }
  return undefined
}
