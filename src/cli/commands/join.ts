/** `lockkeeper join` */
import { statSync } from 'node:fs'
import { Command } from 'commander'
import { configOption, joinOptions, membersDir } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { droppedUser, isRoot } from '../../lib/privileges.ts'
import { UsageError } from '../../lib/errors.ts'
import { CommandError, EXIT } from '../errors.ts'

export function joinCommand (): Command {
  const command = new Command('join')
    .summary('make this host\'s etcd a member of a cluster')
    .description('Asks the server to let this host in, waits for its turn, ' +
      'and runs etcd as a member of the existing cluster. It never creates a cluster. ' +
      'To restart the member, run it again: it then needs neither token nor server.')
    .argument('[token]', 'output of `lockkeeper token create`; or use --token-file or LOCKKEEPER_TOKEN')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper join "$(lockkeeper token create)"
  lockkeeper join --token-file token --name m2 --peer-url https://10.0.0.2:2380
  lockkeeper join --token-file token -- --quota-backend-bytes=8589934592
`)
  for (const option of [configOption(), ...joinOptions()]) command.addOption(option)
  return command.action(async (_token: string | undefined, flags: JoinFlags) => { await run(flags, command) })
}

async function run (flags: JoinFlags, command: Command): Promise<void> {
  // Hides the token from `ps`.
  process.title = 'lockkeeper join'
  const { tokenArgument: argument, etcdFlags } = parseOperands(command)

  const { EtcdExitError, joinCluster } = await import('../../member/join.ts')
  const { JoinRefusedError } = await import('../../member/request.ts')
  const { showProgress } = await import('../output/progress.ts')
  const { listLocalMembers } = await import('../../member/directory.ts')
  const { dropPrivilegesForMember } = await import('../privileges.ts')
  // The default directory depends on the user, and the token file may be readable only by root.
  const parent = membersDir(process.env)
  const isTokenInFile = isRoot() && flags.tokenFile !== undefined && isRegularFile(flags.tokenFile)
  const preloadedToken = isTokenInFile ? await readToken(argument, flags.tokenFile).catch(() => undefined) : undefined
  dropPrivilegesForMember(flags, parent)

  const stopped = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => { stopped.abort() })
  const progress = showProgress(process.stdout, flags.json === true)
  const token = async (): Promise<JoinToken> => {
    if (preloadedToken !== undefined && droppedUser() !== undefined) return preloadedToken
    const isNamed = flags.name !== undefined || flags.dataDir !== undefined
    const others = isNamed ? [] : await listLocalMembers(parent)
    return readToken(argument, flags.tokenFile, others)
  }
  try {
    await joinCluster({
      name: flags.name,
      peerUrl: flags.peerUrl,
      dataDir: flags.dataDir,
      membersDir: parent,
      token,
      etcdFlags,
      certDir: flags.certDir,
      etcdEnvFile: flags.etcdEnvFile,
      moveAside: flags.moveAside,
      isCheck: flags.check === true,
      timeoutMs: flags.timeout,
      signal: stopped.signal,
      tell: progress.tell,
      // etcd's log is for the journal of a service. On a terminal it would bury the progress.
      onEtcdLine: line => { if (!process.stderr.isTTY) process.stderr.write(`${line}\n`) }
    })
  } catch (error) {
    // A service joins again through its installation, which knows its place.
    if (flags.etcdEnvFile !== undefined && error instanceof Error) {
      error.message = error.message.replace('lockkeeper join --move-aside', 'lockkeeper install member --move-aside')
    }
    if (stopped.signal.aborted) throw new CommandError('stopped before it was let in')
    if (error instanceof JoinRefusedError) throw new CommandError(error.message, EXIT.refused)
    if (error instanceof EtcdExitError) throw new CommandError(error.message, error.exitCode)
    throw error
  } finally {
    progress.end()
  }
}

/** A pipe can be read only once, and only when a token is needed. */
function isRegularFile (path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}

interface Operands {
  /** The token, if it was given there. */
  readonly tokenArgument: string | undefined
  readonly etcdFlags: readonly string[]
}

/** @throws UsageError */
export function parseOperands (command: Command): Operands {
  const dashes = process.argv.indexOf('--')
  const etcdFlags = dashes === -1 ? [] : process.argv.slice(dashes + 1)
  const [argument, ...more] = command.args.slice(0, command.args.length - etcdFlags.length)
  if (more.length > 0) throw new UsageError('one token is enough; put flags for etcd after --')
  return { tokenArgument: argument, etcdFlags }
}

/**
 * @param others members of this host, which need no token to start again
 * @throws UsageError when there is none, or several
 */
export async function readToken (
  argument: string | undefined, file: string | undefined, others: readonly string[] = []
): Promise<JoinToken> {
  const variable = process.env['LOCKKEEPER_TOKEN']
  const given = [argument, file, variable].filter(source => source !== undefined)
  if (given.length > 1) {
    throw new UsageError('the token is given twice: use only the argument, --token-file or LOCKKEEPER_TOKEN')
  }
  if (given.length === 0) {
    throw new UsageError('a join token is needed: run `lockkeeper token create` on the host of a server' +
      (others.length === 0 ? '' : `. To restart a member of this host, give its --name: ${others.join(' or ')}`))
  }
  const { decodeJoinToken } = await import('../../tokens/join-token.ts')
  const { readOptionFile } = await import('../../etcd/client/credentials.ts')
  const text = file === undefined ? argument ?? variable ?? '' : String(await readOptionFile('--token-file', file))
  const decoded = decodeJoinToken(text)
  if (!decoded.ok) throw new UsageError(decoded.message)
  return decoded.token
}
