import t from 'tap'
import { systemClock } from '../../../../src/lib/clock.ts'
import { waitForAssessment } from '../../../../src/platforms/k0s/install.ts'
import type { K0sInstallDecision } from '../../../../src/platforms/k0s/install-rules.ts'

const OTHERS = ['https://10.0.0.2:9443']
const INSTALL = { kind: 'install' } as const
const AS_NEW = { kind: 'install-as-new' } as const
const NO_QUORUM = { kind: 'refuse', reason: 'NoQuorum', absentUrls: [] } as const

/** Waits on a virtual clock, and returns the last decision with its time. */
async function wait (
  decide: (nowMs: number) => K0sInstallDecision, askedUrls: readonly string[], signal = new AbortController().signal
): Promise<[K0sInstallDecision, number]> {
  let nowMs = 0
  const clock = { ...systemClock, now: () => nowMs, sleep: async (ms: number) => { nowMs += ms } }
  const host = { k0sDir: '/var/lib/k0s', hasUnit: false, storageFlags: [], askedUrls }
  const context = { signal, onEvent: () => undefined }
  const { decision } = await waitForAssessment(async () => ({ decision: decide(nowMs), host }), context, clock)
  return [decision, nowMs]
}

t.test('a reset host forgets its cluster only if no controller returns during the whole wait', async t => {
  t.strictSame(await wait(() => AS_NEW, OTHERS), [AS_NEW, 45_000])
  t.strictSame(await wait(nowMs => nowMs < 40_000 ? AS_NEW : INSTALL, OTHERS), [INSTALL, 40_000])
  await t.rejects(wait(() => AS_NEW, OTHERS, AbortSignal.abort()), { name: 'AbortError' })
})

t.test('the k0s installer waits only if another controller could change its decision', async t => {
  t.strictSame(await wait(() => INSTALL, OTHERS), [INSTALL, 0])
  t.strictSame(await wait(() => AS_NEW, []), [AS_NEW, 0])
  t.strictSame(await wait(() => NO_QUORUM, []), [NO_QUORUM, 45_000])
})

t.test('a server that has stated that it has data is not outwaited', async t => {
  const refusal = { kind: 'refuse', reason: 'OthersHaveData', urls: OTHERS } as const
  t.strictSame(await wait(nowMs => nowMs === 3_000 ? refusal : AS_NEW, OTHERS), [refusal, 3_000])
})
