/** Measures whether the cost of rejecting a token grows with the number of valid ones. */
import { setTimeout as sleep } from 'node:timers/promises'
import { formatToken, generateToken } from '../../../../src/api/tokens/token.ts'
import { MEMBERS_PATH } from '../../../support/server.ts'
import { measureUsage, withTeardown } from '../benchmark.ts'
import type { Comparison } from './compare.ts'
import { fill, LARGE, SMALL } from './fill.ts'
import { startSubject } from './subject.ts'
import type { Subject } from './subject.ts'
import type { Tools } from './tools.ts'

const REQUEST_INTERVAL_MS = 100
/** In this time, the server also reads the tokens that were just written. */
const WARM_UP_MS = 3_000
/** Long enough to include the work that a server does once a minute. */
const DURATION_MS = 60_000

/** Returns one comparison for each run. Both servers are loaded at the same time, and have a small database. */
export async function measureBadTokens (tools: Tools, runs: number): Promise<Comparison[][]> {
  console.error('bench: measuring bad tokens')
  return withTeardown(async scope => {
    const [many, few] = [await startSubject(scope, tools), await startSubject(scope, tools)]
    await fill(many.etcd, { ...SMALL, tokens: LARGE.tokens })
    await fill(few.etcd, SMALL)
    await Promise.all([many, few].map(async subject => sendBadTokens(subject, WARM_UP_MS)))
    const job = `CPU per second, with 10 bad tokens a second among ${LARGE.tokens.toLocaleString('en')}`
    const results: Comparison[][] = []
    for (let run = 0; run < runs; run++) {
      const [ms, baselineMs] = await Promise.all([measureCpuMsPerSecond(many), measureCpuMsPerSecond(few)])
      results.push([{ job, ms, baseline: `the same among ${SMALL.tokens}`, baselineMs }])
    }
    return results
  })
}

async function measureCpuMsPerSecond (subject: Subject): Promise<number> {
  const readUsage = await measureUsage(subject.node.process!.pid)
  await sendBadTokens(subject, DURATION_MS)
  return (await readUsage()).cpuPercent * 10
}

async function sendBadTokens ({ request }: Subject, durationMs: number): Promise<void> {
  const startMs = performance.now()
  for (let dueMs = 0; dueMs < durationMs; dueMs += REQUEST_INTERVAL_MS) {
    await sleep(Math.max(0, startMs + dueMs - performance.now()))
    // The rate limit applies only after the token has been looked up.
    await request({ path: MEMBERS_PATH, token: formatToken(generateToken()), statuses: [401, 429] })
  }
}
