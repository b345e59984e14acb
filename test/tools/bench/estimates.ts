/** Compares the waits that the status page would show with the real waits, while six controllers join at once. */
import type { AdmissionStatus } from '../../../src/api/schemas/schemas.ts'
import { startCluster } from '../../support/etcd.ts'
import { createViewerToken } from '../../support/server.ts'
import { repeatInBackground } from '../../support/until.ts'
import { median, percentile, toRange, withTeardown } from './benchmark.ts'
import type { Benchmark, Range } from './benchmark.ts'
import { attachServer, prepareJoiners, timeJoins } from './joins.ts'

const JOINER_COUNT = 6

interface Sample {
  readonly position: number
  /** Null if the server gave no estimate. */
  readonly estimateSeconds: number | null
  readonly realSeconds: number
}

type EstimateRow = Record<'position' | 'samples' | 'withoutEstimate', number> &
  Record<'realSeconds' | 'medianErrorSeconds' | 'worstErrorSeconds', Range>

export const estimates: Benchmark<EstimateRow> = {
  title: 'Estimated vs. actual wait',
  columns: {
    position: 'Joiners ahead in the queue',
    samples: 'Samples',
    withoutEstimate: 'Without estimate',
    realSeconds: 'Median wait (s)',
    medianErrorSeconds: 'Median error (s)',
    worstErrorSeconds: 'Worst error (s)'
  },
  async run ({ runs }) {
    const samplesByRun: Sample[][] = []
    for (let run = 0; run < runs; run++) samplesByRun.push(await sampleEstimates())
    const positions = [...new Set(samplesByRun.flat().map(sample => sample.position))].sort((a, b) => a - b)
    return positions.map(position => {
      const groups = samplesByRun.map(samples => samples.filter(sample => sample.position === position))
        .filter(group => group.length > 0)
      const errors = groups.map(listErrors).filter(group => group.length > 0)
      return {
        position,
        samples: groups.flat().length,
        withoutEstimate: groups.flat().length - errors.flat().length,
        realSeconds: toRange(groups.map(group => median(group.map(sample => sample.realSeconds))), 1),
        medianErrorSeconds: toRange(errors.map(median), 1),
        worstErrorSeconds: toRange(errors.map(group => percentile(group, 100)), 1)
      }
    })
  }
}

function listErrors (samples: readonly Sample[]): number[] {
  return samples.flatMap(({ estimateSeconds, realSeconds }) =>
    estimateSeconds === null ? [] : Math.abs(estimateSeconds - realSeconds))
}

async function sampleEstimates (): Promise<Sample[]> {
  return withTeardown(async scope => {
    const { first } = await startCluster(scope)
    const server = await attachServer(scope, first)
    const token = await createViewerToken(server)
    const joinNodes = await prepareJoiners(scope, server)
    const polls: Array<{ atMs: number, queue: AdmissionStatus['queue'] }> = []
    const poller = repeatInBackground(async () => {
      const { text } = await server.request('GET', '/v1beta1/admission', token)
      polls.push({ atMs: performance.now(), queue: (JSON.parse(text) as AdmissionStatus).queue })
    })
    const { launchedAtMs, joins } = await timeJoins(scope, first, joinNodes, JOINER_COUNT).finally(poller.stop)
    const admittedAtMs = new Map(joins.map(({ node, addedMs }) => [node, launchedAtMs + addedMs]))
    return polls.flatMap(({ atMs, queue }) => queue.map(({ node, position, estimatedWaitSeconds }) => ({
      position,
      estimateSeconds: estimatedWaitSeconds,
      realSeconds: (admittedAtMs.get(node)! - atMs) / 1_000
    })))
  })
}
