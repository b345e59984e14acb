/** A member whose etcd is a child of `lockkeeper run` or `lockkeeper join`, in a terminal or a container. */
import { dirname } from 'node:path'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { unfenceHost } from '../../member/fencing/unfence.ts'
import type { LastStart, Platform } from '../../member/platform.ts'
import { OLD_DATA_NOTE, UNKNOWN_MEMBER_ID } from '../../member/remedies.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { MemberDir } from '../../member/state/directory.ts'

/** The remedy that starts a server that has no service, and no `run` around it. */
export const START_SERVE = 'run `lockkeeper serve`, with the same options as before'

/** The command that runs the member. `run` also serves the join API, whereas `join` needs a separate `serve`. */
type ProcessCommand = 'run' | 'join'

/**
 * Returns the platform of a member that a command runs in the foreground.
 * @param options that command's options, quoted for a shell. By default, only the one that selects the member.
 */
export function processPlatform (
  memberDir: MemberDir, command: ProcessCommand, options = [formatDataDirOption(memberDir, command)]
): Platform {
  return foregroundPlatform(memberDir, createRemedies(memberDir, command, options))
}

/** Returns the platform of a member that no service manager runs. */
export function foregroundPlatform (memberDir: MemberDir, remedies: Remedies): Platform {
  return {
    memberDir,
    remedies,
    readLastStart: async () => readChildStart(memberDir),
    async unfence (member, request) {
      return unfenceHost({ memberDir, remedies }, member, request, `To start it, ${remedies.start}`)
    }
  }
}

/** Reports how the last start of an etcd child process went. */
export async function readChildStart (memberDir: MemberDir): Promise<LastStart> {
  return { exitError: await readStateFile(memberDir.exitFile) }
}

/** Without this option, the command might create another member. `run` keeps its member in a subdirectory. */
function formatDataDirOption (memberDir: MemberDir, command: ProcessCommand): string {
  return `--data-dir ${quoteShellArg(command === 'run' ? dirname(memberDir.path) : memberDir.path)}`
}

function createRemedies (memberDir: MemberDir, command: ProcessCommand, options: readonly string[]): Remedies {
  const runWith = (...more: string[]): string => `run \`${['lockkeeper', command, ...options, ...more].join(' ')}\``
  // The option names the member, because a service manager may repeat it at every start.
  const replace = (memberId = UNKNOWN_MEMBER_ID): string => `${runWith('--move-aside', memberId, '--token-file -')} ` +
    'with its other options (get the token from `lockkeeper token create --data-dir DIR` on a running node, where ' +
    `DIR is that node's data directory; ${OLD_DATA_NOTE})`
  const start = `${runWith()}, with the same options as before`
  return {
    start,
    restart: start,
    readLog: `read the output of \`lockkeeper ${command}\``,
    startServer: command === 'run' ? start : START_SERVE,
    checkSync: `check that \`lockkeeper ${command}\` is running, and read its output`,
    move: runWith('--peer-url URL'),
    unfence: `run \`lockkeeper member unfence --data-dir ${quoteShellArg(memberDir.path)}\``,
    join: more => more === undefined ? runWith('--token-file -') : runWith(more, '--token-file -'),
    useEtcd: version => `install etcd ${version} and set LOCKKEEPER_ETCD_BINARY to its path`,
    rejoin: replace,
    replace,
    recoverQuorum: 'see "Quorum is lost" in docs/runbooks.md',
    restartMembers: `restart \`lockkeeper ${command}\` on each host, one at a time`,
    stopNodes: 'stop `lockkeeper` there, and whatever restarts it',
    addFencedNodes: `run \`lockkeeper token create ${formatDataDirOption(memberDir, command)}\`. Then run ` +
      `\`lockkeeper ${command} --move-aside ID --token-file -\` on each, with its usual options and the memberId ` +
      'in its member.json. If a host\'s address has changed, add --peer-url with its new URL'
  }
}
