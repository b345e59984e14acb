/** The `lockkeeper install` command. */
import { Command } from 'commander'
import { joinOptions, serveOptions } from '../../config/options.ts'
import type { JoinFlags, ServeFlags } from '../../config/options.ts'
import { path } from '../../config/parse.ts'
import type { InstallContext } from '../../install/context.ts'
import type { ServiceRole } from '../../install/units.ts'
import { readK0sConfig, validateK0sListen } from '../../k0s/config.ts'
import { errorMessage } from '../../lib/errors.ts'
import { setOptionIfUnset } from '../config-file.ts'
import { CommandError } from '../errors.ts'
import { addInstallerOptions, runInstaller } from '../installer.ts'
import type { InstallerFlags } from '../installer.ts'
import { applyK0sDefaults } from '../k0s.ts'
import { addServiceOptions, mergeArgs, parseServiceOptions } from '../service-options.ts'
import { parseOperands, readToken } from './join.ts'

const COMMON_HELP = 'If a step fails, the installer rolls back its changes. Rerun this command without options to ' +
  'upgrade or repair the service, or with the complete set of options to reconfigure it.'
/** The default of --listen in deploy/systemd/lockkeeper.service. */
const SERVICE_LISTEN = ':9443'
/** Any lower exit code from ExecCondition= makes systemd skip the service silently, without retrying. */
const EXEC_CONDITION_FAILED = 255

interface InstallFlags extends InstallerFlags {
  readonly dataDir?: string
  readonly defaults?: true
}

/** Creates the `lockkeeper install` command and its subcommands. */
export function installCommand (): Command {
  return new Command('install')
    .summary('install the server or a member as a systemd service')
    .addCommand(installServerCommand())
    .addCommand(installMemberCommand())
    .addCommand(checkUnitCommand(), { hidden: true })
}

function createSubcommand (role: ServiceRole, defaultDir: string, defaultTimeout: string): Command {
  return addInstallerOptions(new Command(role), defaultTimeout)
    .option('--data-dir <dir>', `store the data in this directory, and make ${defaultDir} a symlink to it`, path)
    .option('--defaults', 'reset the options of an installed service to their defaults')
}

function installServerCommand (): Command {
  const command = createSubcommand('server', '/var/lib/lockkeeper', '5m')
    .summary('install the join API')
    .description('Copies Lockkeeper to /usr/local/bin, starts a systemd service that runs `lockkeeper serve` with ' +
      'the given options, and waits until the join API is ready. With --k0s, also disables the built-in join API, ' +
      `restarts k0s if necessary, and waits until k0s is ready. ${COMMON_HELP}`)
    .addHelpText('after', `
Examples:
  lockkeeper install server
  lockkeeper install server --k0s --dry-run
`)
  const options = serveOptions()
  const listen = options.find(option => option.name() === 'listen')
  listen?.default(listen.defaultValue, SERVICE_LISTEN)
  const getServiceArgs = addServiceOptions(command, options)
  return command.action(async (flags: InstallFlags) => runInstaller(flags, async context => {
    const { planServerInstall } = await import('../../install/server.ts')
    const givenArgs = getServiceArgs()
    const chosenArgs = await chooseArgs('server', givenArgs, flags, context)
    const args = chosenArgs === givenArgs ? givenArgs : await dropStaleListen(chosenArgs, context)
    return planServerInstall({ args, flags: await parseServeFlags(args), dataDir: flags.dataDir }, context)
  }))
}

async function parseServeFlags (args: readonly string[]): Promise<ServeFlags> {
  const service = await parseServiceOptions('server', args)
  await applyK0sDefaults(service)
  setOptionIfUnset(service, 'listen', SERVICE_LISTEN, 'env')
  return service.opts()
}

/** Removes --listen from an installed service's options if k0s's tokens no longer point to that address. */
async function dropStaleListen (args: readonly string[], { onEvent }: InstallContext): Promise<readonly string[]> {
  const { k0s, listen } = await parseServeFlags(args)
  const mismatch = k0s === undefined ? undefined : validateK0sListen(await readK0sConfig(k0s), listen)
  if (mismatch === undefined) return args
  onEvent({ kind: 'warning', code: 'ListenMismatch', message: `dropping --listen: ${mismatch}` })
  return args.filter(arg => !arg.startsWith('--listen='))
}

function installMemberCommand (): Command {
  const command = createSubcommand('member', '/var/lib/etcd', '30m')
    .summary('install an etcd member that joins an existing cluster')
    .description('Copies Lockkeeper to /usr/local/bin, starts a systemd service that runs etcd as a member of an ' +
      'existing cluster, and waits until the member is a voter. Before each start, Lockkeeper checks the ' +
      `membership and joins the cluster if necessary. ${COMMON_HELP}`)
    .argument('[token]', 'join token from `lockkeeper token create` (or use --token-file or LOCKKEEPER_TOKEN)')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper install member TOKEN
  lockkeeper install member --token-file token --peer-url https://10.0.0.2:2380 --data-dir /srv/etcd
`)
  const getServiceArgs = addServiceOptions(command, joinOptions())
  return command.action(async (_token: unknown, flags: InstallFlags & Pick<JoinFlags, 'tokenFile'>) => {
    // Hide the token from `ps`.
    process.title = 'lockkeeper install'
    await runInstaller(flags, async context => {
      const { planMemberInstall } = await import('../../install/member.ts')
      const { tokenFile, dataDir, dryRun = false } = flags
      const { tokenArgument, etcdFlags } = parseOperands(command)
      const givenArgs = getServiceArgs().filter(arg => !arg.startsWith('--token-file='))
      if (etcdFlags.length > 0) givenArgs.push('--', ...etcdFlags)
      const hasToken = (tokenArgument ?? tokenFile ?? process.env['LOCKKEEPER_TOKEN']) !== undefined
      const token = hasToken ? await readToken(tokenArgument, tokenFile) : undefined
      const args = await chooseArgs('member', givenArgs, flags, context)
      const service = await parseServiceOptions('member', args)
      const request = { args, flags: service.opts<JoinFlags>(), etcdFlags: service.args, dataDir, token, dryRun }
      return planMemberInstall(request, context)
    })
  })
}

/** Returns the given options, or those of the installed service if none were given. */
async function chooseArgs (
  role: ServiceRole, given: readonly string[], { defaults }: InstallFlags, { onEvent }: InstallContext
): Promise<readonly string[]> {
  const { readInstalledSettings } = await import('../../install/units.ts')
  const current = (await readInstalledSettings(role))?.args ?? []
  const args = defaults === true ? given : mergeArgs(current, given)
  if (current.length > 0) {
    const message = args.join() === current.join()
      ? `keeping the current options: ${current.join(' ')}`
      : `changing the options from "${current.join(' ')}" to "${args.join(' ')}"`
    onEvent({ kind: 'progress', message })
  }
  return args
}

/** Creates the command that etcd.service runs before every start. */
function checkUnitCommand (): Command {
  return new Command('check-unit')
    .summary('check that no drop-in can make etcd bootstrap a cluster')
    .argument('<unit>')
    .action(async (unit: string) => {
      const { checkLoadedUnit } = await import('../../install/preflight/unit.ts')
      await checkLoadedUnit(unit, process.env).catch((cause: unknown) => {
        throw new CommandError(errorMessage(cause), EXEC_CONDITION_FAILED, { cause })
      })
    })
}
