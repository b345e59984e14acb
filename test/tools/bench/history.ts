/** Measures what a full history costs: reading it, and creating tokens while it is being recorded and pruned. */
import { ACTIONS, MAX_EVENTS_PER_ACTION, putEvent } from '../../../src/admission/state/history.ts'
import { withMemberEtcd } from '../../../src/member/etcd/access.ts'
import { interleave, toRange, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark, Range } from './benchmark.ts'
import { time } from './commands/compare.ts'
import { createBearer, startSubject } from './commands/subject.ts'
import type { Subject } from './commands/subject.ts'
import { findTools } from './commands/tools.ts'

/** Names an executable to compare with. Without it, the program is compared with itself, which shows the noise. */
const BASELINE_VARIABLE = 'OLD_LOCKKEEPER'
const PAIRS_PER_RUN = 10
/** One admin token may create 120 tokens a minute. */
const SERIES_LENGTH = 100

type HistoryRow = Record<'job' | 'baseline', string> & Record<'ms' | 'baselineMs' | 'ratio', Range>
/** Returns the milliseconds that it has measured. */
type Measurement = () => Promise<number>

export const history: Benchmark<HistoryRow> = {
  title: 'One node with a full history',
  columns: { job: 'Job', ms: 'Time (ms)', baseline: 'Baseline', baselineMs: 'Baseline (ms)', ratio: 'Ratio' },
  run: async ({ runs, programs }) => withTeardown(async scope => {
    const program = programs.at(-1)!
    const executable = process.env[BASELINE_VARIABLE]
    const baseline = executable === undefined ? program : { name: executable, executable }
    const tools = await findTools(scope, programs[0]!)
    const subject = await withProgram(program, async () => startSubject(scope, tools))
    await fillHistory(subject)
    const timeCommand = (name: string): Measurement => async () =>
      withProgram(program, async () => time(async () => subject.lockkeeper(name)))
    const commands = await alternate(runs, timeCommand('history'), timeCommand('status'))

    const other = await withProgram(baseline, async () => startSubject(scope, tools))
    const tokens = await alternate(runs,
      async () => withProgram(program, async () => timeTokens(subject)),
      async () => withProgram(baseline, async () => timeTokens(other)))
    return [
      { job: 'history', baseline: 'status', ...commands },
      { job: 'POST /v1beta1/tokens, in a row', baseline: baseline.name, ...tokens }
    ]
  })
}

async function fillHistory ({ node }: Subject): Promise<void> {
  await withMemberEtcd(await node.readMember(), async ({ store }) => {
    for (const action of ACTIONS) {
      const success = Array.from({ length: MAX_EVENTS_PER_ACTION }, (_, index) =>
        putEvent({ actor: 'alice@host-1.example.com', action, subject: `host-${index}`, reason: 'kernel update' }))
      const written = await store.txn({ compare: [], success }, { timeoutMs: 60_000 })
      if (!written.ok) throw new Error(`cannot fill the history: ${written.failure.message}`)
    }
  })
}

/** Returns the mean time for a token, so that a stall counts. */
async function timeTokens (subject: Subject): Promise<number> {
  const token = await createBearer(subject, '--role=admin')
  const request = { method: 'POST', path: '/v1beta1/tokens', token, body: { role: 'viewer' }, statuses: [201] }
  const totalMs = await time(async () => {
    for (let index = 0; index < SERIES_LENGTH; index++) await subject.request(request)
  })
  return totalMs / SERIES_LENGTH
}

/** Takes the ratio within each pair of measurements, so that a change in the machine's speed affects both. */
async function alternate (
  runs: number, job: Measurement, baseline: Measurement
): Promise<Omit<HistoryRow, 'job' | 'baseline'>> {
  const measured = await interleave(runs * PAIRS_PER_RUN, [job, baseline], async measure => measure())
  const [jobMs, baselineMs] = measured.map(([, timesMs]) => timesMs) as [number[], number[]]
  const ratios = jobMs.map((ms, index) => ms / baselineMs[index]!)
  return { ms: toRange(jobMs, 1), baselineMs: toRange(baselineMs, 1), ratio: toRange(ratios, 2) }
}
