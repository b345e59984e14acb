/**
 * Does the simulation see? Each of these faults is put into the protocol's source, one at a time, and has to break a
 * promise in one of many worlds.
 */
import t from 'tap'
import { buildSimulation, simulate } from '../sim/build.ts'
import type { Mutation } from '../sim/build.ts'

/** Without a fault, no promise is broken in any of these. */
const MOST_SEEDS = 3_000
const core = 'src/admission'

const faults: Readonly<Record<string, readonly Mutation[]>> = {
  'a joiner is added as a voter': [{
    file: 'src/etcd/client/membership.ts',
    from: 'peerURLs: [peerUrl], isLearner: true',
    to: 'peerURLs: [peerUrl], isLearner: false'
  }],
  'the slot is given to several': [{
    file: `${core}/memory/lease.ts`,
    from: 'compare: [{ key, createRevision: 0n }]',
    to: 'compare: []'
  }],
  'the slot is not given back after a join': [{
    file: `${core}/attendant.ts`,
    from: '  await join.slot.release()\n  journal.step(outcome',
    to: '  journal.step(outcome'
  }],
  'nothing is judged again under the slot': [{
    file: `${core}/admit.ts`,
    from: 'const verdict = visit.judge(view, slot.revision)\n  if (verdict.kind !== \'admit\' &&',
    to: 'const verdict = { kind: \'admit\' } as Verdict\n  if (verdict.kind !== \'admit\' &&'
  }],
  'a learner is promoted without another look': [{
    file: `${core}/promotion.ts`,
    from: 'if (why !== undefined) return why',
    to: ''
  }, {
    file: `${core}/promotion.ts`,
    from: 'if (self.status === undefined ? !knowsLease : self.status.raftAppliedIndex < mark.index) {',
    to: 'if (self.id === \'\') {'
  }],
  'a learner is promoted that hears no voter': [{
    file: `${core}/promotion.ts`,
    from: 'if (self.status === undefined ? !knowsLease : self.status.raftAppliedIndex < mark.index) {',
    to: 'if (self.id === \'\') {'
  }],
  'a learner is promoted by what was seen long ago': [{
    file: `${core}/promotion.ts`,
    from: 'const freshForMs = askedAtMs + FRESH_FOR_MS - clock.now()',
    to: 'const freshForMs = 60_000'
  }],
  'a voter is removed that the others cannot spare': [{
    file: `${core}/rules/quorum.ts`,
    from: 'return fit.some(leader => fit.filter(other => !areApart(leader, other)).length >= quorum(others))',
    to: 'return others > 0'
  }],
  'a voter is replaced that may only be restarting': [{
    file: `${core}/rules/verdict.ts`,
    from: 'if (member.silentForMs < goneAfterMs) {',
    to: 'if (member.silentForMs < 0) {'
  }],
  'anybody gets a membership that exists': [{
    file: `${core}/rules/ownership.ts`,
    from: 'const owner = ownerOf(view, member)\n  if (',
    to: 'const owner = ownerOf(view, member)\n  if (member.id !== \'\') return \'proven\'\n  if ('
  }],
  'a joiner that never starts keeps its place': [{
    file: `${core}/rules/plan.ts`,
    from: 'if (silentForMs >= policy.startTimeoutMs) {\n    return `it never started',
    to: 'if (silentForMs < 0) {\n    return `it never started'
  }, {
    file: `${core}/rules/plan.ts`,
    from: 'if (attendedForMs >= Math.min(limitMs, policy.catchUpTimeoutMs)) {',
    to: 'if (limitMs < 0) {'
  }],
  'nobody goes on with the join of a dead server': [{
    file: `${core}/attendant.ts`,
    from: 'if (view.stale || view.slot !== undefined || orphan === undefined) return undefined',
    to: 'if (orphan === undefined || view.takenAtMs > 0) return undefined'
  }],
  'a joiner that loads the data is taken for dead': [{
    file: `${core}/rules/observe.ts`,
    from: 'return hasData(probe) || (probe.peer === \'undecided\' && !hadData)',
    to: 'return hasData(probe)'
  }],
  'younger joiners do not wait for older ones': [{
    file: `${core}/memory/line.ts`,
    from: 'return [...held.keys()].some(before(view))',
    to: 'return false'
  }],
  'older joiners at other servers get no head start': [{
    file: `${core}/memory/line.ts`,
    from: 'const RANK_DELAY_MS = 500',
    to: 'const RANK_DELAY_MS = 0'
  }],
  'a joiner is refused for what was known before its server stood still': [{
    file: `${core}/judgement.ts`,
    from: 'if (verdict.kind !== \'refuse\' && !isToBeNoted(verdict, latest))',
    to: 'if (latest.takenAtMs > 0)'
  }],
  'a place in the line outlives its joiner\'s turn': [{
    file: `${core}/memory/line.ts`,
    from: 'if (place !== undefined) void revoke(world, place.leaseId)',
    to: ''
  }]
}

for (const [fault, mutations] of Object.entries(faults)) {
  t.test(fault, async t => {
    const path = await buildSimulation('fault', mutations)
    const told = await simulate(path, '--seeds', String(MOST_SEEDS), '--first')
    const broken = /^broken: .*/m.exec(told)?.[0]
    t.ok(broken, 'is found')
    t.comment(`${broken} (${/^\d+ seeds/m.exec(told)?.[0]})`)
  })
}
