/**
 * Mutation tests for the simulation. Each test injects one bug into the production source and expects the invariant
 * checker to report a violation. `npm run mutate` covers src/admission/rules, so these bugs are in the code around it.
 */
import t from 'tap'
import { buildSimulation, findViolations, simulate } from '../sim/build.ts'
import type { Mutation } from '../sim/build.ts'

/** The unmodified source passes all of these seeds. */
const MAX_SEEDS = 3_000

const SKIP_REPLICATION_CHECK: Mutation = {
  file: 'src/admission/promotion.ts',
  from: 'if (!hasAppliedMarker) {',
  to: 'if (false) {'
}

const BUGS: Readonly<Record<string, readonly Mutation[]>> = {
  'a joiner that is added as a voter': [{
    file: 'src/etcd/client/membership.ts',
    from: 'peerURLs: [peerUrl], isLearner: true',
    to: 'peerURLs: [peerUrl], isLearner: false'
  }],
  'a join lock without mutual exclusion': [{
    file: 'src/admission/state/lease.ts',
    from: 'compare: [{ key, createRevision: 0n }]',
    to: 'compare: []'
  }],
  'a join lock that is not released after a join': [{
    file: 'src/admission/reconciler.ts',
    from: 'await lock.release()\n  logger.step(outcome',
    to: 'logger.step(outcome'
  }],
  'a verdict that is not rechecked under the join lock': [{
    file: 'src/admission/admit.ts',
    from: 'const verdict = joiner.evaluate(view, lock.revision)\n  if (verdict.kind !== \'admit\' &&',
    to: 'const verdict = { kind: \'admit\' }\n  if (verdict.kind !== \'admit\' &&'
  }],
  'a promotion that ignores the final probe': [{
    file: 'src/admission/promotion.ts',
    from: 'if (blocker !== undefined) return blocker',
    to: ''
  }, SKIP_REPLICATION_CHECK],
  'the promotion of a partitioned learner': [SKIP_REPLICATION_CHECK],
  'a promotion based on a stale probe': [{
    file: 'src/admission/promotion.ts',
    from: 'const probeValidForMs = probedAtMs + probeTtlMs(view.probeTimeoutMs) - clock.now()',
    to: 'const probeValidForMs = 60_000'
  }],
  'a probe that gives up before it has connected to a distant member': [{
    file: 'src/admission/observer.ts',
    from: '\'wait-for-connections\'',
    to: '\'strict\''
  }],
  'a host proof that ignores a failed challenge': [{
    file: 'src/admission/host-proof.ts',
    from: 'await answersAtPeerUrl(deps, request, view)',
    to: 'true'
  }, {
    // The reachability check before admission would also stop the impostor.
    file: 'src/admission/reachability.ts',
    from: 'request.challenge === undefined || !isInPeerNetwork',
    to: 'true'
  }],
  'a host proof that accepts any source address': [{
    file: 'src/admission/host-proof.ts',
    from: '!isMemberAddress || ',
    to: ''
  }],
  'a host proof that mistakes a partition for a closed port': [{
    file: 'src/admission/host-proof.ts',
    from: 'return prober.refusesConnections(',
    to: 'return true || ('
  }],
  'a host proof that rejects a reinstalled k0s controller': [{
    file: 'src/admission/host-proof.ts',
    from: 'await isFromStoppedMemberHost(deps, request, view, hostProof)',
    to: 'false'
  }],
  'a host proof that rejects a correct answer to the challenge': [{
    file: 'src/admission/host-proof.ts',
    from: 'await answersAtPeerUrl(deps, request, view)',
    to: 'false'
  }],
  'a pending member that is not adopted after its server dies': [{
    file: 'src/admission/reconciler.ts',
    from: 'if (view.stale || view.lock !== undefined || orphan === undefined)',
    to: 'if (true)'
  }],
  'a joiner that overtakes earlier joiners on the same server': [{
    file: 'src/admission/state/queue.ts',
    from: 'return [...rivals.keys()].some(isAhead)',
    to: 'return false'
  }],
  'a joiner that overtakes earlier joiners on other servers': [{
    file: 'src/admission/state/queue.ts',
    from: 'const HEAD_START_MS = 500',
    to: 'const HEAD_START_MS = 0'
  }],
  'a refusal based on a stale view': [{
    file: 'src/admission/evaluate.ts',
    from: 'if (verdict.kind !== \'refuse\' && !triggersEviction(verdict, cached))',
    to: 'if (true)'
  }],
  'a cleanup that is not rechecked under the join lock': [{
    file: 'src/admission/cleanup.ts',
    from: 'selectDeadVoter(view, state.countdowns, sampledAtMs, policy(), lock.revision)?.id !== voter.id',
    to: 'false'
  }],
  'a queue entry that is not deleted after admission': [{
    file: 'src/admission/state/queue.ts',
    from: 'if (entry !== undefined) void revokeLease(state.deps, entry.leaseId)',
    to: ''
  }]
}

for (const [bug, mutations] of Object.entries(BUGS)) {
  t.test(`detects ${bug}`, async t => {
    const bundlePath = await buildSimulation('mutant', mutations)
    const filter = bug.startsWith('a cleanup') ? ['--cleanup'] : []
    const output = await simulate(bundlePath, '--seeds', String(MAX_SEEDS), '--fail-fast', ...filter)
    const [violation] = findViolations(output)
    t.ok(violation, 'the checker reports a violation')
    t.comment(`${violation ?? 'no violation'} (after ${/^\d+ seeds/m.exec(output)?.[0]})`)
  })
}
