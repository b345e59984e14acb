/**
 * Transfers leadership away from the local member before a planned stop.
 *
 * etcd does so too, but only after it has drained its client listeners, one after another. An open watch holds each for
 * 7 s (embed.Etcd.Close, 3.5 and 3.6). A leader that is killed meanwhile leaves the cluster to an election.
 */
import { createMemberObserver } from '../../admission/observer.ts'
import { chooseTransferee } from '../../admission/rules/transferee.ts'
import { readClusterConfig } from '../../admission/state/stored-settings.ts'
import { toAdmissionDeps } from '../../etcd/connect.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { errorMessage } from '../../lib/errors.ts'
import { waitAtMost } from '../../lib/poll.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { JoinEventListener } from '../events.ts'
import type { MemberDir } from '../state/directory.ts'
import { isActive, readMemberFile } from '../state/member-file.ts'
import { withMemberEtcd } from './access.ts'

/** The longest that a handover delays a stop. ExecStop= in etcd.service must allow for it. */
const HANDOVER_TIMEOUT_MS = 4_000
const CALL_OPTIONS = { timeoutMs: READ_TIMEOUT_MS }

type Outcome =
  | { readonly kind: 'not-needed' }
  | { readonly kind: 'transferred', readonly to: string }
  /** Includes a transfer without a response, which may have succeeded. */
  | { readonly kind: 'unconfirmed', readonly cause: string }

/** Transfers leadership to another voter if the local member has it, and emits the outcome. Never rejects. */
export async function handOverLeadership (memberDir: MemberDir, onEvent: JoinEventListener): Promise<void> {
  const outcome = await connectAndTransfer(memberDir).catch((error: unknown) => unconfirmed(errorMessage(error)))
  if (outcome.kind === 'transferred') onEvent({ kind: 'leadership-transferred', to: outcome.to })
  if (outcome.kind === 'unconfirmed') {
    const message = `cannot hand over leadership: ${outcome.cause}. If etcd is the leader, it tries again as it stops`
    onEvent({ kind: 'warning', code: 'HandoverFailed', message })
  }
}

async function connectAndTransfer (memberDir: MemberDir): Promise<Outcome> {
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) return { kind: 'not-needed' }
  const outcome = await withMemberEtcd(member, async etcd => waitAtMost(HANDOVER_TIMEOUT_MS, transfer(etcd)))
  return outcome ?? unconfirmed('timed out')
}

async function transfer (etcd: EtcdConnection): Promise<Outcome> {
  // Most members are followers, and must not wait for a probe of their peers.
  const status = await etcd.client.unary('Maintenance.Status', {}, CALL_OPTIONS)
  if (!status.ok) return unconfirmed(status.failure.message)
  const localId = status.value.header.member_id
  if (status.value.leader !== localId) return { kind: 'not-needed' }

  const list = await etcd.membership.readLocal(CALL_OPTIONS)
  if (!list.ok) return unconfirmed(list.failure.message)
  const isOnlyVoter = list.value.members.every(({ id, isLearner }) => id === localId || isLearner)
  if (isOnlyVoter) return { kind: 'not-needed' }

  const config = await readClusterConfig(etcd.store, CALL_OPTIONS.timeoutMs)
  const { settings = {}, replicas = [] } = config.ok ? config.value : {}
  const observe = createMemberObserver(toAdmissionDeps(etcd))
  const { members } = await observe(list.value, settings, { probeAll: true, timeoutFactor: 1 })
  const leader = members.find(({ id }) => id === localId)
  const transferee = leader && chooseTransferee(members, leader, replicas)
  if (leader === undefined || transferee === undefined) return unconfirmed('no other voter is responding and caught up')

  const moved = await etcd.membership.moveLeader(leader, transferee.id, CALL_OPTIONS)
  return moved.ok ? { kind: 'transferred', to: transferee.name } : unconfirmed(moved.failure.message)
}

function unconfirmed (cause: string): Outcome {
  return { kind: 'unconfirmed', cause }
}
