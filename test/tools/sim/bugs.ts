/**
 * The bugs that test/long/admission/checker.test.ts injects into the production source. `npm run mutate` covers
 * src/admission/rules, so most are in the code around it. patterns.test.ts checks that each one still applies.
 */
import type { Mutation } from './build.ts'

const SKIP_MARKER_CHECK: Mutation = {
  file: 'src/admission/proof.ts',
  from: /(?<=const hasProgressed = ).*/,
  to: 'true'
}

export const BUGS: Readonly<Record<string, readonly Mutation[]>> = {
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
    from: /await lock\.release\(\)(?=\s+logger\.step\()/,
    to: ''
  }],
  'a verdict that is not rechecked under the join lock': [{
    file: 'src/admission/admit.ts',
    from: /joiner\.evaluate\(.*\)(?=\s+if \(\w+\.kind !== 'admit' &&)/,
    to: '{ kind: \'admit\' }'
  }],
  'a promotion that ignores the final probe': [{
    file: 'src/admission/promotion.ts',
    from: 'if (blocker !== undefined) return',
    to: 'if (false) return'
  }],
  'the promotion of a partitioned learner': [SKIP_MARKER_CHECK],
  'the promotion of a learner that a later probe has found down': [{
    file: 'src/admission/promotion.ts',
    from: 'if (hasFailedSince)',
    to: 'if (false)'
  }],
  'a stalled voter that counts toward quorum': [SKIP_MARKER_CHECK],
  'an unanswered query that counts as a proof': [{
    file: 'src/admission/proof.ts',
    from: 'target.progress === \'applied\'',
    to: 'target.progress !== \'behind\''
  }],
  'a replacement without a proof': [{
    file: 'src/admission/admit.ts',
    from: /await proveRemoval\(.*\)/,
    to: '{ kind: \'proven\' }'
  }],
  'a promotion based on a stale probe': [{
    file: 'src/admission/proof.ts',
    from: /(?<=const expiresAtMs = ).*/,
    to: 'sentAtMs + 60_000'
  }],
  'a probe that gives up before it has connected to a distant member': [{
    file: 'src/admission/observer.ts',
    from: '\'wait-for-connections\'',
    to: '\'strict\''
  }],
  'a host proof that ignores a failed challenge': [{
    file: 'src/admission/host-proof.ts',
    from: /await answersAtPeerUrl\(.*\)/,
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
    from: /await isFromStoppedMemberHost\(.*\)/,
    to: 'false'
  }],
  'a host proof that rejects a correct answer to the challenge': [{
    file: 'src/admission/host-proof.ts',
    from: /await answersAtPeerUrl\(.*\)/,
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
    from: /(?<=const HEAD_START_MS = ).*/,
    to: '0'
  }],
  'a head start that runs out while admission is blocked': [{
    file: 'src/admission/gatekeeper.ts',
    from: 'reopenedAtMs + REOPENING_LAG_MS',
    to: '0'
  }],
  'a joiner that keeps yielding to a request that has ended': [{
    file: 'src/admission/gatekeeper.ts',
    from: 'if (canAdmit)',
    to: 'if (false)'
  }],
  'an eviction based on a view from before a freeze': [{
    file: 'src/admission/reconciler.ts',
    from: 'if (isViewRecent)',
    to: 'if (true)'
  }],
  'a join lock that is released while a MemberAdd is in flight': [{
    file: 'src/admission/admit.ts',
    from: 'if (unansweredCount > 0)',
    to: 'if (false)'
  }],
  'a refusal based on a stale view': [{
    file: 'src/admission/evaluate.ts',
    from: /if \(\w+\.kind !== 'refuse' && .*\)(?= return)/,
    to: 'if (true)'
  }],
  'a join record that is written from a stale view': [{
    file: 'src/admission/reconciler.ts',
    from: 'view.stale || join.isStartLogged',
    to: 'join.isStartLogged'
  }],
  'a cleanup that is not rechecked under the join lock': [{
    file: 'src/admission/cleanup.ts',
    from: /selectDeadVoter\(.*\)\?\.id !== \w+\.id/,
    to: 'false'
  }],
  'a queue entry that is not deleted after admission': [{
    file: 'src/admission/state/queue.ts',
    from: /if \(entry !== undefined\) void revokeLease\(.*\)/,
    to: ''
  }],
  'a voter in maintenance that counts toward quorum': [{
    file: 'src/admission/rules/quorum.ts',
    from: 'member.ready && isStarted(member) && !isInMaintenance(view, member)',
    to: 'member.ready && isStarted(member)'
  }],
  'a voter in maintenance that counts as dead': [{
    file: 'src/admission/rules/quorum.ts',
    from: '!member.alive && isStarted(member) && !isInMaintenance(view, member)',
    to: '!member.alive && isStarted(member)'
  }],
  'the maintenance of a pending member': [{
    file: 'src/admission/rules/maintenance.ts',
    from: 'checkChangeInProgress(view, ownLockRevision) ?? checkMayStop',
    to: 'checkMayStop'
  }, {
    // This rule would otherwise keep the learner from being promoted.
    file: 'src/admission/rules/quorum.ts',
    from: 'isInMaintenance(view, learner) ? readyCount : readyCount + 1',
    to: 'readyCount + 1'
  }],
  'a maintenance that begins without a proof': [{
    file: 'src/admission/maintenance.ts',
    from: /await proveBeforeStop\(deps, \{ view, lock \}.*\)/,
    to: '{ ok: true, value: view }'
  }],
  'a restarting voter that counts toward quorum': [{
    file: 'src/admission/rules/quorum.ts',
    from: 'member.ready && isStarted(member) && !isInMaintenance(view, member)',
    to: 'member.ready && isStarted(member) && (!isInMaintenance(view, member) || view.maintenance.isRestart)'
  }],
  'a restart that does not wait for another': [{
    file: 'src/admission/rules/restart.ts',
    from: /restart: Infinity(?=,\s+operator: turnTimeoutMs)/,
    to: 'restart: 0'
  }],
  'a restart that passes in another member\'s turn': [{
    file: 'src/admission/rules/maintenance.ts',
    from: 'turn?.memberId === member.id',
    to: 'turn !== undefined'
  }],
  'a restart\'s turn without a lease': [{
    file: 'src/admission/state/maintenance.ts',
    from: /await store\.leaseGrant\(ttlMs, \w+\)/,
    to: 'ok(undefined)'
  }],
  'a restart that ends an operator\'s turn': [{
    file: 'src/admission/rules/maintenance.ts',
    from: 'if (!mayEndKind)',
    to: 'if (false)'
  }],
  'a second user who takes over a turn': [{
    file: 'src/admission/rules/maintenance.ts',
    from: 'turn?.user === user',
    to: 'true'
  }],
  'a waiting end that deletes a repeated turn': [{
    file: 'src/admission/rules/maintenance.ts',
    from: 'return turn.modRevision !== modRevision',
    to: 'return false'
  }],
  'an end that ignores what happened while it could not reach etcd': [{
    file: 'src/admission/rules/maintenance.ts',
    from: 'turn.repeatedAt ?? turn.since',
    to: 'turn.since'
  }],
  'a waiting end that deletes the turn of a second restart': [{
    file: 'src/admission/maintenance.ts',
    from: 'start = { modRevision: verdict.turn.modRevision }',
    to: 'if (request.isRestart !== true) start = { modRevision: verdict.turn.modRevision }'
  }]
}

/** The simulation's options for the bugs that few seeds reach. */
export const DETECTING_SCENARIOS: Readonly<Record<string, readonly string[]>> = {
  'the promotion of a learner that a later probe has found down':
    ['--history', 'a learner that is seen to die while the proof waits for a dead voter is not promoted'],
  'a stalled voter that counts toward quorum':
    ['--history', 'a voter that stalls in an idle cluster does not count toward a removal'],
  'an unanswered query that counts as a proof':
    ['--history', 'a stalled voter without a Status does not count toward a removal'],
  'a replacement without a proof': ['--history', 'a stalled voter does not count toward a replacement'],
  'a head start that runs out while admission is blocked':
    ['--history', 'a joiner keeps its turn if another server is the first to see a voter return'],
  'a joiner that keeps yielding to a request that has ended':
    ['--history', 'a joiner keeps its turn if the one ahead of it is refused'],
  'an eviction based on a view from before a freeze':
    ['--history', 'a learner that starts while its server is frozen is not evicted'],
  'a join lock that is released while a MemberAdd is in flight':
    ['--history', 'a MemberAdd that arrives after its retry has been rolled back adds no second learner'],
  'a cleanup that is not rechecked under the join lock': ['--cleanup'],
  'a voter in maintenance that counts toward quorum':
    ['--history', 'a running voter in maintenance does not count toward a removal'],
  'a voter in maintenance that counts as dead': ['--history', 'a voter in maintenance is not removed as dead'],
  'the maintenance of a pending member': ['--history', 'a learner that is down gets no maintenance'],
  'a maintenance that begins without a proof': ['--history', 'a stalled voter does not count toward a maintenance'],
  'a restarting voter that counts toward quorum':
    ['--history', 'a voter that is about to restart does not count toward a removal'],
  'a restart that does not wait for another': ['--history', 'hosts that restart at once take turns'],
  'a restart that passes in another member\'s turn': ['--history', 'hosts that restart at once take turns'],
  'a restart\'s turn without a lease':
    ['--history', 'a restart whose turn is never ended holds up the next only until its lease runs out'],
  'a restart that ends an operator\'s turn':
    ['--history', 'a restart passes in an operator\'s turn, and leaves it in place'],
  'a second user who takes over a turn': ['--history', 'a second user waits for the turn'],
  'a waiting end that deletes a repeated turn': ['--history', 'a waiting end spares a repeated begin'],
  'an end that ignores what happened while it could not reach etcd':
    ['--history', 'an end that could not reach etcd spares a repeated begin'],
  'a waiting end that deletes the turn of a second restart':
    ['--history', 'a waiting end spares the turn of a second restart']
}
