/** Tests that a joiner that polls is not overtaken, whenever admission reopens. */
import t from 'tap'
import { insertLearner } from '../../support/fake-cluster.ts'
import { fakePeerUrl, request, voter } from '../../support/views.ts'
import { setUp, setUpThreeVoters } from '../support/admission.ts'
import type { AdmissionFixture } from '../support/admission.ts'

/** Repeats a request that is never held, as late as Retry-After and a slow network allow. */
async function pollUntilAdmitted ({ cluster: { clock }, gatekeeper }: AdmissionFixture, node: string): Promise<void> {
  for (let attempt = 0; attempt < 100; attempt++) {
    const result = await gatekeeper.join(request(node), { holdMs: 0, signal: new AbortController().signal })
    if (result.kind !== 'wait') return
    await clock.sleep(result.retryAfterSeconds * 1_000 + 800)
  }
}

type Blocker = (fixture: AdmissionFixture) => Promise<() => Promise<unknown>>

/** Each blocks admission, and returns a function that reopens it. */
const BLOCKERS: Readonly<Record<string, Blocker>> = {
  async 'a pause' ({ cluster, setPause }) {
    await setPause({ user: 'test', reason: 'test', since: cluster.clock.date() })
    return async () => setPause(undefined)
  },
  async 'a voter that is down' ({ cluster }) {
    cluster.peerPorts.set(voter('m3').id, 'unreachable')
    return async () => cluster.peerPorts.delete(voter('m3').id)
  },
  async 'a join that is abandoned' ({ cluster }) {
    const id = insertLearner(cluster, fakePeerUrl('abandoned'))
    return async () => cluster.membership.remove(id, { timeoutMs: 1_000 })
  }
}

for (const [name, block] of Object.entries(BLOCKERS)) {
  t.test(`a joiner that obeys Retry-After keeps its turn through ${name}`, async t => {
    for (const abandonedCount of [0, 2]) {
      for (const blockedForMs of [100, 700, 1_300, 1_900]) {
        const fixture = await setUpThreeVoters(t)
        const { cluster, join } = fixture
        const other = await setUp(t, { cluster, replicaId: 'r2' })
        await cluster.clock.advance(15_000)
        const reopen = await block(fixture)
        await cluster.clock.advance(6_000)
        for (let index = 0; index < abandonedCount; index++) join(`gone${index}`, { holdMs: 0 })
        await cluster.clock.advance(100)
        void pollUntilAdmitted(fixture, 'first')
        await cluster.clock.advance(blockedForMs)
        join('later', { holdMs: 60_000 })
        other.join('later-elsewhere', { holdMs: 60_000 })
        await reopen()
        await cluster.clock.advance(20_000)
        t.same(cluster.changes.filter(change => change.startsWith('add')), [`add ${fakePeerUrl('first')}`],
          `${abandonedCount} abandoned entries ahead, reopened after ${blockedForMs} ms`)
      }
    }
  })
}
