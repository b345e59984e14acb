/** What both halves of the demo share: a one-member cluster in use, joiners that all come at once, and the results. */
import { setTimeout as pause } from 'node:timers/promises'
import { createEtcdHttpClient } from '../etcd/probe/peer-port.ts'
import type { EtcdHttpClient } from '../etcd/probe/peer-port.ts'
import { look, newMember, runMember, whyEnded } from './member.ts'
import type { DemoMember, Sight } from './member.ts'
import { startProbe } from './probe.ts'
import type { Availability } from './probe.ts'
import { onStage } from './sandbox.ts'
import type { Stage } from './sandbox.ts'

/** Asks to join and runs the joiner's etcd, until the stage closes. */
type Join = (joiner: DemoMember, say: (words: string) => void) => Promise<never>

export interface Half {
  /** Starts a join API for the cluster of the first member. */
  readonly openJoinApi: (stage: Stage, first: DemoMember) => Promise<Join>
  /** How long to wait for a joiner to become a voter; some never do. */
  readonly patienceMs: number
}

export interface HalfOptions {
  /** The etcd to run. */
  readonly etcd: string
  readonly joiners: number
  readonly stopped: AbortSignal
  /** @param afterMs since the joiners started */
  readonly tell: (afterMs: number, words: string) => void
}

export interface ScenarioResult extends Availability {
  /** The ID of the first cluster. */
  readonly clusterId: string
  readonly voters: number
  /** How many clusters there are in the end. */
  readonly clusters: number
  readonly joiners: readonly JoinerOutcome[]
}

export interface JoinerOutcome {
  readonly name: string
  /** The cluster in which it is a voter; null when it has not become one. */
  readonly clusterId: string | null
  readonly voterAfterMs: number | null
  /** The last thing that it reported. */
  readonly lastMessage: string | null
}

const LOOK_EVERY_MS = 100

export async function playHalf ({ openJoinApi, patienceMs }: Half, options: HalfOptions): Promise<ScenarioResult> {
  const { etcd, joiners: count, stopped, tell } = options
  const peerPorts = createEtcdHttpClient({})
  try {
    return await onStage(etcd, stopped, async stage => {
      const { signal, keepUp } = stage
      const first = await newMember('m1')
      keepUp(runMember(stage, first).then(end => { throw new Error(`the first etcd has ended: ${whyEnded(end)}`) }))
      const clusterId = (await untilVoter(peerPorts, first, Infinity, signal))?.clusterId ?? ''
      const join = await openJoinApi(stage, first)
      const joiners = await Promise.all(Array.from({ length: count }, async (_, at) => newMember(`m${at + 2}`)))

      const beganMs = performance.now()
      const sinceMs = (): number => Math.round(performance.now() - beganMs)
      const report = (words: string): void => {
        // Failures while everything shuts down are no news.
        if (!signal.aborted) tell(sinceMs(), words)
      }
      const stopProbe = startProbe(first.clientUrl, signal, isAnswering => {
        report(isAnswering ? 'm1 answers again' : 'm1 does not answer reads or writes')
      })
      const outcomes = await Promise.all(joiners.map(async (joiner): Promise<JoinerOutcome> => {
        let said: string | null = null
        keepUp(join(joiner, words => {
          if (words !== said) report(`${joiner.name} ${words}`)
          said = words
        }))
        const voter = await untilVoter(peerPorts, joiner, beganMs + patienceMs, signal)
        if (voter === undefined) return { name: joiner.name, clusterId: null, voterAfterMs: null, lastMessage: said }
        const voterAfterMs = sinceMs()
        const isIn = voter.clusterId === clusterId
        report(`${joiner.name} ${isIn ? `runs as a voter, one of ${voter.voters}` : 'has begun a cluster of its own'}`)
        return { name: joiner.name, clusterId: voter.clusterId, voterAfterMs, lastMessage: said }
      }))
      return {
        clusterId,
        voters: (await look(peerPorts, first))?.voters ?? 0,
        clusters: new Set([clusterId, ...outcomes.flatMap(joiner => joiner.clusterId ?? [])]).size,
        ...await stopProbe(),
        joiners: outcomes
      }
    })
  } finally {
    peerPorts.close()
  }
}

/** @returns undefined when the member has not become a voter of any cluster in time */
async function untilVoter (
  peerPorts: EtcdHttpClient,
  member: DemoMember,
  deadlineMs: number,
  signal: AbortSignal
): Promise<Sight | undefined> {
  while (performance.now() < deadlineMs) {
    const sight = await look(peerPorts, member)
    if (sight?.isVoter === true) return sight
    await pause(LOOK_EVERY_MS, undefined, { signal })
  }
  return undefined
}
