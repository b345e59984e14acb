/** A member whose etcd is run by another program, which calls `lockkeeper/client` before each start. */
import { UsageError } from '../../lib/errors.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { isListening, renewClientUrl, toLocalPeerUrl } from '../../member/etcd/urls.ts'
import { hasUnusedData } from '../../member/join/runners/env-file.ts'
import type { Runner } from '../../member/join/runners/runner.ts'
import type { Platform } from '../../member/platform.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { MemberDir } from '../../member/state/directory.ts'

/** Returns the platform of such a member. Commands treat its directory as one of `lockkeeper join`. */
export function libraryPlatform (memberDir: MemberDir): Platform {
  const remedies = createRemedies(memberDir)
  return {
    memberDir,
    remedies,
    hasStableIdentity: false,
    serviceNames: [],
    hasDeclaredFlags: false,
    readLastStart: async () => ({ exitError: undefined, isConfigIgnored: false }),
    async unfence () {
      throw new UsageError('only a command can lift a fence', { hint: `To do that, ${remedies.unfence}` })
    }
  }
}

/** Creates the runner that leaves the start of etcd to the program. */
export function createLibraryRunner (memberDir: MemberDir): Runner {
  return {
    hasFixedAddress: true,
    // The program starts etcd only with the arguments that it is given.
    reserveDirectory: async () => undefined,
    shouldDiscardData: async member => hasUnusedData(memberDir, member),
    // Another process may have bound the client port since it was chosen, unless that is the member's own etcd.
    async prepareState (member) {
      if (await isListening(toLocalPeerUrl(member))) return member
      return { ...member, clientUrl: await renewClientUrl(member.clientUrl) }
    },
    start: async () => undefined
  }
}

function createRemedies (memberDir: MemberDir): Remedies {
  const start = 'start the controller'
  const replace = (): string => `stop the controller, rename ${memberDir.path}, and start it with a new token`
  return {
    start,
    restart: start,
    readLog: 'read the output of etcd',
    startServer: 'start the server of the join API',
    checkSync: 'check that the controller is running, and read its warnings',
    move: 'remove the member, and join with the new peer URL and an empty data directory',
    unfence: `run \`lockkeeper member unfence --data-dir ${quoteShellArg(memberDir.path)}\``,
    join: more => `${start} with that token${more === undefined ? '' : ` and ${more}`}`,
    useEtcd: version => `install etcd ${version}`,
    rejoin: replace,
    replace,
    recoverQuorum: 'restore it (docs/backup.md)',
    restartMembers: 'restart the controller on each host, one at a time',
    stopNodes: 'stop the controller and its etcd there',
    addFencedNodes: 'stop the controller on each, rename its data directory, and start it with a new token'
  }
}
