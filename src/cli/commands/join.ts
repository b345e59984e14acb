import { statSync } from 'node:fs'
import type { Command } from 'commander'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { backUpIfDue } from '../../cluster/backup/schedule.ts'
import { joinOptions, membersDir } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { droppedUser, isRoot } from '../../lib/privileges.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { JoinError } from '../../member/errors.ts'
import type { JoinEventListener } from '../../member/events.ts'
import { joinCluster } from '../../member/join/join.ts'
import { forwardEtcdLine } from '../../member/join/runners/child-process.ts'
import { listLocalMembers } from '../../member/state/discovery.ts'
import { ActionCommand } from '../command.ts'
import { dropPrivilegesForMember } from '../member-dir.ts'
import { parseOperands, readJoinToken } from '../operands.ts'
import type { Operands } from '../operands.ts'
import { withOptions } from '../options.ts'
import { createProgressPrinter, printErrorEvent } from '../output/progress.ts'
import { chooseJoinPlatform } from '../platform.ts'

/** Creates the `join` command. */
export function joinCommand (): Command {
  const command = new ActionCommand('join', { dropPrivileges: 'in-action', redactsStdout: true })
    .summary('join an existing cluster, and run only an etcd member')
    .description('Requests a membership from the join server, waits to be admitted, and runs etcd as a member of the ' +
      'existing cluster. This command never bootstraps a cluster. ' +
      'Run it again to restart the member; a restart needs neither a token nor the server.')
    .argument('[token]', 'join token; prefer --token-file or LOCKKEEPER_TOKEN, because `ps` shows arguments')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper token create | lockkeeper join --token-file -
  lockkeeper join --token-file token --name m2 --peer-url https://10.0.0.2:2380
  lockkeeper join --token-file token -- --quota-backend-bytes=8589934592
`)
  return withOptions(command, joinOptions()).action(joinWithProgress)
}

async function joinWithProgress (_token: string | undefined, flags: JoinFlags, command: Command): Promise<void> {
  // Hide the token from `ps`.
  process.title = 'lockkeeper join'
  const progress = await createProgressPrinter(process.stdout, flags.json === true)
  try {
    await runJoiner(flags, parseOperands(command), progress.onEvent)
  } catch (error) {
    if (flags.json === true) printErrorEvent(process.stdout, error)
    throw error
  } finally {
    progress.close()
  }
}

async function runJoiner (flags: JoinFlags, operands: Operands, onEvent: JoinEventListener): Promise<void> {
  // Drop privileges last: the default directory depends on the user, and the token file may be readable only by root.
  const parentDir = membersDir(process.env)
  const shutdown = new AbortController()
  const token = await createTokenProvider(flags, operands.argument, parentDir, shutdown.signal)
  dropPrivilegesForMember(flags, parentDir)

  onInterrupt(() => { shutdown.abort() })
  try {
    await joinCluster({
      name: flags.name,
      peerUrl: flags.peerUrl,
      dataDir: flags.dataDir,
      membersDir: parentDir,
      platformFor: memberDir => chooseJoinPlatform(memberDir, flags.etcdEnvFile !== undefined),
      token,
      etcdFlags: operands.etcdFlags,
      etcdBinary: flags.etcdBinary,
      certDir: flags.certDir,
      etcdEnvFile: flags.etcdEnvFile,
      moveAside: flags.moveAside,
      checkOnly: flags.check === true,
      timeoutMs: flags.timeout,
      backUpIfDue,
      signal: shutdown.signal,
      onEvent,
      onEtcdLine: forwardEtcdLine
    })
  } catch (cause) {
    if (shutdown.signal.aborted) throw new JoinError('Interrupted', 'interrupted before the join completed', { cause })
    throw cause
  }
}

/** Returns a function that reads the token on demand. Must be called before root privileges are dropped. */
async function createTokenProvider (
  { tokenFile, name, dataDir }: JoinFlags, tokenArgument: string | undefined, parentDir: string, signal: AbortSignal
): Promise<() => Promise<JoinToken>> {
  // A pipe is not preloaded, because it can be read only once.
  const shouldPreload = isRoot() && tokenFile !== undefined && isRegularFile(tokenFile)
  // A restart needs no token, so errors are deferred to the second read below.
  const preloadedToken = shouldPreload
    ? await readJoinToken(tokenArgument, tokenFile, signal).catch(() => undefined)
    : undefined
  return async () => {
    if (preloadedToken !== undefined && droppedUser() !== undefined) return preloadedToken
    const isMemberSelected = name !== undefined || dataDir !== undefined
    // Best effort: the names are only a hint in an error message.
    const localMembers = isMemberSelected ? [] : await listLocalMembers(parentDir).catch(() => [])
    return readJoinToken(tokenArgument, tokenFile, signal, localMembers)
  }
}

function isRegularFile (path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
