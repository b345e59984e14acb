/** Decides whether a controller is down because of its own k0s, rather than because of its cluster. */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { K0S_SERVICE } from '../../server/k0s/unit.ts'

export interface K0sRunFacts {
  /** The state of k0s's unit. systemd does not restart one that has `failed`, as after its start limit. */
  readonly service: 'stopped' | 'failed' | 'restart-pending' | 'running'
  /** How often systemd has restarted the unit by itself. */
  readonly restartCount: number
  readonly isGuarded: boolean
  readonly hasToken: boolean
  /** Whether k0s responds at its status socket, which it does once etcd and kube-apiserver have started. */
  readonly isResponding: boolean
  /** An etcd that starts without quorum accepts connections, although it serves no request. */
  readonly isEtcdListening: boolean
  /**
   * - none: the controller has no etcd data, or only that of a learner.
   * - viable: it is a voter, and makes a majority with the voters that respond.
   * - minority: it is a voter, and does not.
   * - unknown: its configuration, data or certificates are unreadable, or its member was removed.
   */
  readonly membership: 'none' | 'viable' | 'minority' | 'unknown'
}

const READ_JOURNAL = `Look for the cause in \`journalctl -u ${K0S_SERVICE}\``
const CHECK_FLAGS = `${READ_JOURNAL}, such as an invalid flag or setting of k0s, etcd or kube-apiserver.`
const START = `\`systemctl start ${K0S_SERVICE}\``
const CHECK_JOIN = `${READ_JOURNAL}, such as a rejected token, a blocked peer port or an invalid etcd flag. ` +
  'On a working controller, `lockkeeper status` shows the queue, and anything that blocks admission.'
const CHECK_PEERS = 'Too few other voters respond for a quorum, which k0s also needs. Check those controllers too, ' +
  'and run `lockkeeper doctor` again once etcd is running here.'
const REJOIN_IF_OUTDATED = 'If this controller was stopped because of a split, or for a restore or a recovery on ' +
  'another one, its data would form a second cluster. In that case, follow only "Rejoin a controller" in ' +
  'docs/k0s-runbooks.md. Otherwise:'
const PROTECT = 'To protect this controller, run `lockkeeper install server --k0s`.'

/** Returns a finding if k0s is stopped, exiting, waiting to join or not ready, unless a lost quorum may explain it. */
export function diagnoseK0sRun (facts: K0sRunFacts): Finding | undefined {
  const { service, membership, isEtcdListening } = facts
  if (facts.isResponding && isEtcdListening) return undefined
  // Only a running etcd shows that the quorum is what is missing. One bad flag can stop every controller.
  const mayAwaitQuorum = isEtcdListening && (membership === 'minority' || membership === 'unknown')
  if (mayAwaitQuorum) return undefined
  const isVoter = membership === 'viable' || membership === 'minority'
  const needsStart = service === 'stopped' || service === 'failed'
  const startMayCreateCluster = needsStart && !facts.isGuarded && !isVoter
  if (startMayCreateCluster) return undefined
  const finding = describeService(facts)
  // The runbooks stop the controllers whose data is outdated. Their peers cannot tell them that.
  const mayStartOldData = needsStart && membership !== 'none'
  const remedies = mayStartOldData ? [REJOIN_IF_OUTDATED, finding.remediation] : [finding.remediation]
  if (membership === 'minority') remedies.push(CHECK_PEERS)
  if (!facts.isGuarded) remedies.push(PROTECT)
  return { ...finding, remediation: remedies.join(' ') }
}

function describeService (facts: K0sRunFacts): Finding {
  switch (facts.service) {
    case 'stopped':
      return createFinding('K0sStopped', 'The k0s service is stopped.', `Start k0s with ${START}.`)
    case 'failed':
      return createFinding('K0sExiting', 'k0s has exited with an error, and systemd is not restarting it.',
        `${CHECK_FLAGS} Then run \`systemctl reset-failed ${K0S_SERVICE}\` and ${START}.`)
    case 'restart-pending':
      return createFinding('K0sExiting', 'k0s has exited, and systemd is about to restart it.', adviseOnExit(facts))
    case 'running':
      return describeRunning(facts)
  }
}

function adviseOnExit (facts: K0sRunFacts): string {
  return isJoiner(facts) ? `${CHECK_FLAGS} k0s also exits if it cannot join for several minutes.` : CHECK_FLAGS
}

function describeRunning (facts: K0sRunFacts): Finding {
  const { restartCount, isEtcdListening } = facts
  const restarts = restartCount === 0
    ? ''
    : ` systemd has restarted it ${restartCount === 1 ? 'once' : `${restartCount} times`}.`
  if (isJoiner(facts)) {
    const message = `k0s is waiting to join: it has a join token, but is not an etcd voter yet.${restarts}`
    return createFinding('K0sJoining', message, CHECK_JOIN)
  }
  const symptom = isEtcdListening ? 'does not respond at its status socket' : 'its etcd accepts no connections'
  const message = `k0s has been started, but ${symptom}.${restarts}`
  if (restartCount > 0) return createFinding('K0sExiting', message, CHECK_FLAGS)
  return createFinding('K0sNotReady', message, `This is expected only while k0s starts. ${CHECK_FLAGS}`)
}

function isJoiner ({ membership, hasToken }: K0sRunFacts): boolean {
  return membership === 'none' && hasToken
}
