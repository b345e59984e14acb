import { existsSync } from 'node:fs'
import { Command } from 'commander'
import type { Option } from 'commander'
import { joinOptions, serveOptions } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { requireSystemd } from '../../install/systemd.ts'
import { UsageError } from '../../lib/errors.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { serverFilePath } from '../../server/state-file.ts'
import { confirm } from '../confirm.ts'
import { CommandError } from '../errors.ts'
import { parseOperands, readToken } from './join.ts'
import { leave } from './leave.ts'

/** Options that the unit files already set, or that make no sense for a service. */
const EXCLUDED_OPTIONS = ['data-dir', 'log-format', 'timeout', 'etcd-env-file', 'check', 'json']
const DEFAULTS_OPTION = ['--defaults', 'reset the options of an installed service to their defaults'] as const
const REINSTALL_HELP = 'To reconfigure the service, rerun this command with the complete set of options. ' +
  'Without options, only the binary is updated.'
const SERVER_DIR = '/var/lib/lockkeeper'
const MEMBER_DIR = '/var/lib/etcd'

/** Matches the default of `lockkeeper leave --timeout`. */
const LEAVE_TIMEOUT_MS = 60_000

/** Creates the `lockkeeper install` command and its subcommands. */
export function installCommand (): Command {
  return new Command('install')
    .summary('install the server or a member as a systemd service')
    .addCommand(installServerCommand())
    .addCommand(installMemberCommand())
}

/** Creates the `lockkeeper uninstall` command and its subcommands. */
export function uninstallCommand (): Command {
  return new Command('uninstall')
    .summary('remove an installed systemd service')
    .addCommand(uninstallServerCommand())
    .addCommand(uninstallMemberCommand())
}

function installServerCommand (): Command {
  const command = new Command('server')
    .summary('install the join API')
    .description('Copies Lockkeeper to /usr/local/bin, then enables and starts a systemd service that runs ' +
      `\`lockkeeper serve\` with the given options. Data is stored in ${SERVER_DIR}. ` +
      `With --k0s, also restarts k0s with its built-in join API disabled. ${REINSTALL_HELP}`)
    .option(...DEFAULTS_OPTION)
    .addHelpText('after', `
Examples:
  lockkeeper install server
  lockkeeper install server --k0s
`)
  const options = serveOptions()
  // The unit file overrides the default of --listen, so show that value in the help.
  const listen = options.find(option => option.name() === 'listen')
  listen?.default(listen.defaultValue, ':9443')
  const getServiceArgs = addServiceOptions(command, options)
  return command.action(async ({ defaults }: { readonly defaults?: true }) => {
    const { install } = await import('../../install/install.ts')
    const { quoteCommandLine } = await import('../../install/units.ts')
    await install({ role: 'server', options: quoteCommandLine(getServiceArgs()), resetOptions: defaults === true }, log)
  })
}

function installMemberCommand (): Command {
  const command = new Command('member')
    .summary('install an etcd member that joins an existing cluster')
    .description('Copies Lockkeeper to /usr/local/bin, then enables and starts a systemd service that runs etcd ' +
      'as a member of an existing cluster. Before each start, Lockkeeper checks the membership and joins the ' +
      `cluster if necessary. Data is stored in ${MEMBER_DIR}. ${REINSTALL_HELP}`)
    .option(...DEFAULTS_OPTION)
    .argument('[token]', 'join token from `lockkeeper token create` (or use --token-file or LOCKKEEPER_TOKEN)')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper install member TOKEN
  lockkeeper install member --token-file token --peer-url https://10.0.0.2:2380
`)
  const getServiceArgs = addServiceOptions(command, joinOptions())
  return command.action(async (_token: unknown, { tokenFile, defaults }: JoinFlags & { defaults?: true }) => {
    // Hide the token from `ps`.
    process.title = 'lockkeeper install'
    requireSystemd()
    const { install, TOKEN_FILE } = await import('../../install/install.ts')
    const { quoteCommandLine } = await import('../../install/units.ts')
    const { encodeJoinToken } = await import('../../tokens/join-token.ts')
    const { tokenArgument, etcdFlags } = parseOperands(command)
    const args = getServiceArgs().filter(arg => !arg.startsWith('--token-file='))
    if (etcdFlags.length > 0) args.push('--', ...etcdFlags)
    const hasNewToken = (tokenArgument ?? tokenFile ?? process.env['LOCKKEEPER_TOKEN']) !== undefined
    const shouldReadToken = hasNewToken || (!existsSync(TOKEN_FILE) && !await isClusterMember())
    const token = shouldReadToken ? encodeJoinToken(await readToken(tokenArgument, tokenFile)) : undefined
    await install({ role: 'member', options: quoteCommandLine(args), resetOptions: defaults === true, token }, log)
  })
}

function uninstallServerCommand (): Command {
  return new Command('server')
    .summary('uninstall the join API')
    .description('Stops the server and removes its service. Data is not deleted. On a k0s controller, ' +
      'also restarts k0s with its built-in join API enabled.')
    .option('-y, --yes', 'skip the confirmation prompt')
    .action(async ({ yes }: { readonly yes?: true }) => {
      const { readInstalledUnit, uninstall } = await import('../../install/install.ts')
      if (await readInstalledUnit('server') === undefined) throw new UsageError('no server is installed on this host')
      const { hasEmbeddedCluster } = await import('../../etcd/process/identity.ts')
      // Unreadable state must not prevent uninstalling, so fall back to prompting.
      const mayRunEtcd = await withOwnerOf(serverFilePath(SERVER_DIR), async () => hasEmbeddedCluster(SERVER_DIR))
        .catch(() => true)
      if (mayRunEtcd) await confirm('This also stops the embedded etcd member. Continue?', yes === true)
      await uninstall('server', log)
    })
}

function uninstallMemberCommand (): Command {
  return new Command('member')
    .summary('remove the member from its cluster and uninstall it')
    .description('Removes the member from its cluster, provided that quorum is preserved, and then removes its ' +
      'service. Data is not deleted. To stop the member temporarily, use `systemctl stop etcd` instead.')
    .option('--force', 'uninstall the service without leaving the cluster')
    .action(async ({ force }: { readonly force?: true }) => {
      const { readInstalledUnit, uninstall } = await import('../../install/install.ts')
      if (await readInstalledUnit('member') === undefined) throw new UsageError('no member is installed on this host')
      if (force !== true && await isClusterMember()) await leaveBeforeUninstall()
      await uninstall('member', log)
    })
}

/** Reports whether the installed member belongs to a cluster, according to its state file. */
async function isClusterMember (): Promise<boolean> {
  const { memberFilePath, readMemberFile } = await import('../../member/state-file.ts')
  const member = await withOwnerOf(memberFilePath(MEMBER_DIR), async () => readMemberFile(MEMBER_DIR))
  return member?.phase === 'started' || member?.phase === 'joined'
}

async function leaveBeforeUninstall (): Promise<void> {
  const { memberFilePath } = await import('../../member/state-file.ts')
  try {
    await withOwnerOf(memberFilePath(MEMBER_DIR), async () => leave({ dataDir: MEMBER_DIR, timeout: LEAVE_TIMEOUT_MS }))
  } catch (error) {
    if (!(error instanceof CommandError)) throw error
    const hint = 'To uninstall anyway, use --force. The member then counts toward quorum until you run ' +
      '`lockkeeper member remove`'
    throw new CommandError(`${error.message}. ${hint}`, error.exitCode, { code: error.code, cause: error })
  }
}

/**
 * Adds the options that apply to a service, and records their values as the command line is parsed.
 * @returns a function that returns the recorded options as arguments for the unit file. It throws UsageError if an
 *   option is set in the environment, which the service would not inherit.
 */
function addServiceOptions (command: Command, options: readonly Option[]): () => string[] {
  const args: string[] = []
  for (const option of options) {
    if (EXCLUDED_OPTIONS.includes(option.name())) continue
    command.addOption(option)
    const parse = option.parseArg as ((text: string) => unknown) | undefined
    command.on(`option:${option.name()}`, (text: string | null) => {
      // Parsing makes paths absolute, which matters because the service has a different working directory.
      const parsed = text === null ? undefined : parse?.(text)
      const value = typeof parsed === 'string' ? parsed : text
      args.push(value === null ? `--${option.name()}` : `--${option.name()}=${value}`)
    })
  }
  return () => {
    const variable = options.find(({ envVar = '' }) => process.env[envVar] !== undefined)?.envVar
    if (variable === undefined) return args
    throw new UsageError(`${variable} is set, but the service will not inherit it. Unset it and use the flag instead`)
  }
}

function log (line: string): void {
  process.stdout.write(`${sanitize(line)}\n`)
}
