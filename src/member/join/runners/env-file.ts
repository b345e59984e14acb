/**
 * Writes etcd's configuration to an environment file for systemd or another service manager. The joiner exits before
 * etcd starts. If etcd exits by itself, the service manager runs `lockkeeper member recover`.
 */
import { renderFlags } from '../../etcd/config.ts'
import { isListening, toLocalPeerUrl } from '../../etcd/urls.ts'
import type { JoinEventListener } from '../../events.ts'
import type { MemberDir } from '../../state/directory.ts'
import { writeEnvFile } from '../../state/env-file.ts'
import { reserveMemberDir } from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import { ignoreUnreadableData } from '../../storage/data-file.ts'
import { hasParticipated } from '../../storage/local-member.ts'
import type { StartingRunner } from './runner.ts'

/** Creates a runner that writes `etcdEnvFile` instead of starting etcd. */
export function createEnvFileRunner (
  memberDir: MemberDir, onEvent: JoinEventListener, etcdEnvFile: string
): StartingRunner {
  return {
    reserveDirectory: async () => reserveMemberDir(memberDir),

    shouldDiscardData: async member => hasUnusedData(memberDir, member),

    // Keep the client URL even if its port is in use, because the listener may be this member's etcd.
    prepareState: async member => member,

    async start ({ member, config, binary }) {
      await writeEnvFile(etcdEnvFile, binary.path, renderFlags(config))
      onEvent({ kind: 'prepared', node: member.node, etcdEnvFile, isNewMember: config.initialCluster !== undefined })
      return undefined
    }
  }
}

/**
 * Reports whether a member has created a WAL but never participated. It may have been evicted since, and its etcd would
 * then hang without an error. A running etcd does not count, because it may be about to participate.
 */
export async function hasUnusedData (memberDir: MemberDir, member: AdmittedMember): Promise<boolean> {
  if (member.phase === 'joined') return false
  const isUnused = await hasParticipated(memberDir.findEtcdDir()).catch(ignoreUnreadableData) === false
  return isUnused && !await isListening(toLocalPeerUrl(member))
}
