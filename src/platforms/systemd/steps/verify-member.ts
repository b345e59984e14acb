/** Verifies an installed member, without mistaking peers that are down for a failed installation. */
import { quorum } from '../../../admission/rules/quorum.ts'
import { verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { dial } from '../../../lib/dial.ts'
import type { DialResult } from '../../../lib/dial.ts'
import { errorCode } from '../../../lib/errors.ts'
import { PROBE_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import type { ExtraFlags } from '../../../member/etcd/config.ts'
import { checkVoter } from '../../../member/etcd/local-status.ts'
import type { PeerUrlLists } from '../../../member/etcd/peers.ts'
import { isListening } from '../../../member/etcd/urls.ts'
import type { PeerAddress } from '../../../member/etcd/urls.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { asMemberOwner } from '../../../member/state/member-file.ts'
import { requireNoFallback } from '../fallback.ts'
import { systemdPlatform } from '../platform.ts'
import { SERVICES } from '../units.ts'
import { ServiceWatch, waitUntilResponding, waitUntilStable } from '../wait.ts'
import type { Check } from '../wait.ts'

const DESCRIPTION = 'confirm that the member is a voter'
const KEPT_OUTCOME = 'etcd was left running, because it only waits for its peers. Rerun this command once they are back'

/**
 * What the other voters mean for a member that has no leader.
 * - reachable: they are enough for a quorum, so the fault may be this member's.
 * - stopped: no quorum is possible anywhere until one is started whose host refuses connections.
 * - unknown: too few are reachable, but the silent ones may be running.
 */
export type PeerReachability = 'reachable' | 'stopped' | 'unknown'

/** Judges the other voters by the state of their peer ports. */
export function assessPeers (ports: ReadonlyArray<DialResult['port']>): PeerReachability {
  const count = (state: DialResult['port']): number => ports.filter(port => port === state).length
  const requiredVotes = quorum(ports.length + 1)
  if (1 + count('open') >= requiredVotes) return 'reachable'
  const mayHaveQuorumElsewhere = count('open') + count('unknown') >= requiredVotes
  return count('closed') > 0 && !mayHaveQuorumElsewhere ? 'stopped' : 'unknown'
}

interface VerificationSpec {
  readonly memberDir: MemberDir
  readonly extraFlags: ExtraFlags
  /** Set if the member has run before, with this data and at this address. */
  readonly established: PeerAddress | undefined
}

interface MemberVerification {
  readonly step: Step
  /** Ends once a new member is a voter. `step`, or another wait on `watch`, must then confirm that it stays up. */
  readonly preliminaryStep: Step
  readonly watch: ServiceWatch
  /** Reports whether the step has ended with the member running, and its peers stopped. */
  readonly isWaitingForPeers: () => boolean
}

/**
 * Plans to wait until the member is a voter that has a leader. An established member need only be running if its peers
 * are stopped, because their installs may have to wait for this one.
 */
export function planMemberVerification ({ memberDir, extraFlags, established }: VerificationSpec): MemberVerification {
  /** Undefined unless the latest check found an established member without a leader. */
  let peers: PeerReachability | undefined
  const check: Check = async () => {
    await requireNoFallback()
    const result = await asMemberOwner(memberDir, async () => checkVoter(systemdPlatform(memberDir), extraFlags))
    const { otherVoters } = result
    const isWaiting = otherVoters !== undefined && established !== undefined && await acceptsPeers(established)
    peers = isWaiting ? assessPeers(await dialPeers(otherVoters)) : undefined
    return peers === 'stopped' ? { ok: true, mayBeStarting: true } : result
  }
  const watch = new ServiceWatch(SERVICES.member.name, check)
  const preliminaryStep = verifyStep(DESCRIPTION, async transaction => waitUntilResponding(watch, transaction))
  const step = verifyStep(DESCRIPTION, async transaction => {
    try {
      await waitUntilStable([watch], transaction)
    } catch (error) {
      const hasExited = errorCode(error) === 'ServiceFailed'
      const lacksPeers = peers === 'stopped' || peers === 'unknown'
      if (lacksPeers && !hasExited) transaction.checkpoint(KEPT_OUTCOME)
      throw error
    }
    if (peers !== 'stopped') return
    const message = 'the cluster has no quorum, because too many of its voters are stopped. Run this command there too'
    transaction.onEvent({ kind: 'warning', code: 'NoQuorum', message })
  })
  return { step, preliminaryStep, watch, isWaitingForPeers: () => peers === 'stopped' }
}

/**
 * Reports whether the member listens at its own peer URL, which cannot be tested behind NAT. Without this check, a flag
 * that moves every member's listener would make each of them take the others for stopped.
 */
async function acceptsPeers ({ peerUrl, isBehindNat }: PeerAddress): Promise<boolean> {
  return isBehindNat === true || isListening(peerUrl)
}

async function dialPeers (voters: PeerUrlLists): Promise<Array<DialResult['port']>> {
  return Promise.all(voters.map(async ([url = '']) => (await dial(url, PROBE_TIMEOUT_MS)).port))
}
