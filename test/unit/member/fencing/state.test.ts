import t from 'tap'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { FailureKind, Store } from '../../../../src/lib/etcd.ts'
import { probeQuorum } from '../../../../src/member/fencing/state.ts'

/** Checks a member whose reads take `latencyMs`. Returns the result, and how long the check waited. */
async function check (latencyMs: number, failure: FailureKind, hasLeader: boolean): Promise<[boolean, number]> {
  let waitedMs = 0
  const txn: Store['txn'] = async (_txn, { timeoutMs, requiresLeader }) => {
    if (requiresLeader === true && !hasLeader) return fail('no-quorum', 'etcdserver: no leader')
    waitedMs += Math.min(latencyMs, timeoutMs)
    return latencyMs <= timeoutMs ? ok({ revision: 1n, succeeded: true, reads: [] }) : fail(failure, 'no response')
  }
  return [await probeQuorum({ txn } as Store), waitedMs]
}

t.test('a cluster that reads slowly has quorum, so that no notice stops it', async t => {
  t.strictSame(await check(6_000, 'ambiguous', true), [true, 8_000])
})

t.test('the check waits no longer for a member that has no leader, or cannot be reached', async t => {
  t.strictSame(await check(Infinity, 'ambiguous', false), [false, 2_000])
  t.strictSame(await check(Infinity, 'never-sent', true), [false, 2_000])
})
