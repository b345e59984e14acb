/** The configure phase: builds etcd's final configuration and records that the member is starting. */
import type { EtcdBinary } from '../../etcd/process/binary.ts'
import type { MemberTls } from '../../etcd/process/flags.ts'
import { readLocalMember } from '../../etcd/storage/local-member.ts'
import { formatMinorVersion } from '../../etcd/version.ts'
import { isRunningAtOldAddress } from '../address-change.ts'
import { buildMemberConfig } from '../config.ts'
import type { JoinContext, Membership } from '../context.ts'
import { MemberUsageError } from '../errors.ts'
import { moveAsideHint } from '../remediation.ts'
import type { PreparedMember } from '../runners/runner.ts'
import { writeMemberFile } from '../state-file.ts'

/**
 * Builds the member's configuration and writes its state file. From then on, missing etcd data counts as data loss.
 * @throws MemberUsageError if the data is a copy of a member that is running on another host
 */
export async function configureMember (
  context: JoinContext, membership: Membership, tls: MemberTls | undefined, binary: EtcdBinary
): Promise<PreparedMember> {
  const { dataDir, runner } = context
  const { initialCluster } = membership
  const state = await runner.prepareState(membership.member, binary)
  const config = buildMemberConfig(context, state, tls, initialCluster)

  const stored = await readLocalMember(config.etcdDataDir)
  const hasNewPeerUrl = stored !== undefined && !stored.peerUrls.includes(config.peerUrl)
  // A cloned virtual machine looks like an address change, but two processes must never share a member ID.
  if (hasNewPeerUrl && await isRunningAtOldAddress(stored, config.peerTls)) {
    throw new MemberUsageError('DataCloned', `cannot start ${stored.name}: it is already running at ` +
      `${stored.peerUrls.join(', ')}, and the data on this host is a copy. ` +
      moveAsideHint(stored.id, runner.rejoinCommand))
  }

  const member = await writeMemberFile(dataDir, {
    ...state,
    phase: state.phase === 'joined' ? 'joined' : 'started',
    // An upgrade of existing data may fail, so the supervise phase records that version once etcd is working.
    etcdVersion: initialCluster === undefined ? state.etcdVersion : formatMinorVersion(binary.version),
    etcd: {
      endpoint: config.advertiseClientUrls[0] ?? state.clientUrl,
      ca: config.clientTls.ca,
      cert: config.peerTls.cert,
      key: config.peerTls.key
    }
  })
  return { member, config, binary, hasNewPeerUrl }
}
