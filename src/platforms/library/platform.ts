/** A member that a program runs through `lockkeeper/client`. */
import { UsageError } from '../../lib/errors.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import type { Platform } from '../../member/platform.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { MemberDir } from '../../member/state/directory.ts'

/** Returns the platform of such a member, for the program itself. It must not load the etcd client. */
export function libraryPlatform (memberDir: MemberDir): Platform {
  const remedies = createRemedies(memberDir)
  return {
    memberDir,
    remedies,
    isProgram: true,
    readLastStart: async () => ({ exitError: undefined }),
    async unfence () {
      throw new UsageError('only a command can lift a fence', { hint: `To do that, ${remedies.unfence}` })
    }
  }
}

function createRemedies (memberDir: MemberDir): Remedies {
  const start = 'start the controller'
  const replace = (): string => `stop the controller, rename ${memberDir.path}, and start it with a new token`
  return {
    start,
    restart: start,
    readLog: 'read the controller\'s output, and that of its etcd',
    startServer: 'start the server of the join API',
    checkSync: 'check that the controller is running, and read its warnings',
    move: 'remove the member, and join with the new peer URL and an empty data directory',
    unfence: `run \`lockkeeper member unfence --data-dir ${quoteShellArg(memberDir.path)}\``,
    join: more => `${start} with that token${more === undefined ? '' : ` and ${more}`}`,
    useEtcd: version => `install etcd ${version}`,
    rejoin: replace,
    replace,
    recoverQuorum: 'see "Quorum is lost" in docs/runbooks.md',
    restartMembers: 'restart the controller on each host, one at a time',
    stopNodes: 'stop the controller and its etcd there',
    addFencedNodes: 'stop the controller on each, rename its data directory, and start it with a new token'
  }
}
