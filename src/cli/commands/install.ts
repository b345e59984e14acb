/** The `lockkeeper install` command. */
import { createReadStream } from 'node:fs'
import { Command, Option } from 'commander'
import { joinOptions, serveOptions, settingOptions, settingsFromFlags } from '../../config/options.ts'
import type { JoinFlags, ServeFlags } from '../../config/options.ts'
import { minorVersion, path } from '../../config/parse.ts'
import { parseSettings } from '../../config/settings.ts'
import type { InstallContext } from '../../install/context.ts'
import type { ServerRequest } from '../../install/server.ts'
import type { InitRequest } from '../../install/steps/bootstrap.ts'
import type { ServiceRole } from '../../install/units.ts'
import { readK0sConfig, validateK0sListen } from '../../k0s/config.ts'
import { UsageError } from '../../lib/errors.ts'
import type { BootstrapSpec } from '../../member/bootstrap.ts'
import type { RestoreSpec } from '../../member/restore/stage.ts'
import { setOptionIfUnset } from '../config-file.ts'
import { addInstallerOptions, runInstaller } from '../installer.ts'
import type { InstallerFlags } from '../installer.ts'
import { applyK0sDefaults } from '../k0s.ts'
import { addServiceOptions, hasAttachedServer, mergeArgs, parseServiceOptions } from '../service-options.ts'
import { parseOperands, readToken } from './join.ts'

const COMMON_HELP = 'If a step fails, the installer rolls back its changes. Rerun this command without options to ' +
  'upgrade or repair the service, or with the complete set of options to reconfigure it.'
/** The default of --listen in deploy/systemd/lockkeeper.service. */
const SERVICE_LISTEN = ':9443'

interface InstallFlags extends InstallerFlags {
  readonly dataDir?: string
  readonly defaults?: true
}

interface InstallMemberFlags extends InstallFlags, Pick<JoinFlags, 'tokenFile'> {
  readonly init?: true
  readonly rejoin?: true
  readonly pkiDir?: string
  readonly etcdVersion?: string
}

/** Creates the `lockkeeper install` command and its subcommands. */
export function installCommand (): Command {
  return new Command('install')
    .summary('install a member or the join API as systemd services')
    .addCommand(installServerCommand())
    .addCommand(installMemberCommand())
    .addCommand(bootstrapCommand(), { hidden: true })
    .addCommand(stageRestoreCommand(), { hidden: true })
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
      'the given options, and waits until the join API is ready. Never bootstraps a cluster: without --k0s or ' +
      '--etcd-endpoints, the API uses the member on this host. With --k0s, also disables the built-in join API, ' +
      `restarts k0s if necessary, and waits until k0s is ready. ${COMMON_HELP}`)
    .addHelpText('after', `
Examples:
  lockkeeper install server --k0s --dry-run
  lockkeeper install server --etcd-endpoints http://127.0.0.1:2379
`)
  // These options apply only to a member that `serve` bootstraps.
  const options = serveOptions().filter(option => !['name', 'peer-url'].includes(option.name()))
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
  return { ...service.opts<ServeFlags>(), etcdFlags: [] }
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
    .summary('install an etcd member that joins a cluster, or bootstraps one with --init')
    .description('Copies Lockkeeper to /usr/local/bin, downloads etcd if this host has none, starts a systemd ' +
      'service that runs etcd, and waits until the member is a voter. Before each start, Lockkeeper checks the ' +
      'membership and joins the cluster if necessary. In a standalone cluster, also installs the join API. ' +
      COMMON_HELP)
    .argument('[token]', 'join token; prefer --token-file or LOCKKEEPER_TOKEN, because `ps` shows arguments')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addOption(new Option('--init', 'bootstrap a new cluster, unless this host already has a member')
      .conflicts(['tokenFile', 'certDir', 'moveAside']))
    .addOption(new Option('--rejoin', 'replace this host\'s member unless it is a healthy voter; its data is renamed')
      .conflicts(['init', 'moveAside']))
    .option('--etcd-version <minor>', 'install this minor version of etcd, such as 3.6, or upgrade to it', minorVersion)
    .addHelpText('after', `
Examples:
  lockkeeper install member --init
  lockkeeper install member --init --max-members 5 -- --quota-backend-bytes=8589934592
  lockkeeper install member --token-file -
  lockkeeper install member --token-file token --peer-url https://10.0.0.2:2380 --data-dir /srv/etcd
  lockkeeper install member --rejoin --token-file -
  lockkeeper install member --etcd-version 3.6
`)
  const getServiceArgs = addServiceOptions(command, joinOptions())
  const pkiDirOption = new Option('--pki-dir <dir>', 'directory with existing CAs to use (default: generate them)')
  for (const option of [pkiDirOption.argParser(path), ...Object.values(settingOptions())]) {
    command.addOption(option.helpGroup('Options for --init (see also `lockkeeper settings`):'))
  }
  return command.action(async (_token: unknown, flags: InstallMemberFlags) => {
    // Hide the token from `ps`.
    process.title = 'lockkeeper install'
    await runInstaller(flags, async context => {
      const { planMemberInstall } = await import('../../install/member.ts')
      const { tokenFile, dataDir, etcdVersion, rejoin = false, dryRun = false } = flags
      const operands = parseOperands(command)
      const hasToken = (operands.tokenArgument ?? tokenFile ?? process.env['LOCKKEEPER_TOKEN']) !== undefined
      const { init, etcdFlags } = await parseInit(flags, operands.etcdFlags, hasToken)
      const givenArgs = getServiceArgs().filter(arg => !arg.startsWith('--token-file='))
      if (etcdFlags.length > 0) givenArgs.push('--', ...etcdFlags)
      const token = hasToken ? await readToken(operands.tokenArgument, tokenFile, context.signal) : undefined
      const args = await chooseArgs('member', givenArgs, flags, context)
      const service = await parseServiceOptions('member', args)
      const request = { args, flags: service.opts<JoinFlags>(), etcdFlags: service.args, dataDir, token, dryRun }
      const server = await readMemberServerOptions()
      return planMemberInstall({ ...request, init, rejoin, etcdVersion, server }, context)
    })
  })
}

/** Separates the cluster settings for --init from the etcd flags that belong in this member's unit. */
async function parseInit (
  flags: InstallMemberFlags, etcdFlags: readonly string[], hasToken: boolean
): Promise<{ readonly init: InitRequest | undefined, readonly etcdFlags: readonly string[] }> {
  const { init, pkiDir } = flags
  const settings = settingsFromFlags(flags)
  if (init === undefined) {
    const [name] = Object.keys(settings)
    if (pkiDir !== undefined) throw new UsageError('--pki-dir requires --init')
    if (name === undefined) return { init, etcdFlags }
    throw new UsageError(`--${name} requires --init. In an existing cluster, use \`lockkeeper settings set\``)
  }
  if (hasToken) throw new UsageError('cannot use --init with a token: --init creates a cluster, and a token joins one')
  const { splitSharedFlags } = await import('../../member/bootstrap.ts')
  const { shared, local } = splitSharedFlags(etcdFlags)
  return { init: { settings: parseSettings({ ...shared, ...settings }), pkiDir }, etcdFlags: local }
}

/** Returns the options for the join API beside the member: those of the installed one, or else the defaults. */
export async function readMemberServerOptions (): Promise<ServerRequest | undefined> {
  const { readInstalledSettings } = await import('../../install/units.ts')
  if (await hasAttachedServer()) return undefined
  const { args = [] } = await readInstalledSettings('server') ?? {}
  return { args, flags: await parseServeFlags(args), dataDir: undefined }
}

/** Creates the command that `install member --init` runs as the service's user. It reads its input from stdin. */
function bootstrapCommand (): Command {
  return new Command('bootstrap')
    .summary('create the first member\'s data')
    .action(async () => {
      const { bootstrapCluster } = await import('../../member/bootstrap.ts')
      const { receiveInput } = await import('../../install/steps/subcommand.ts')
      const { input, signal } = await receiveInput()
      await bootstrapCluster(input as BootstrapSpec, signal)
    })
}

/** Creates the command that `restore` runs as the service's user. It reads its input from stdin. */
function stageRestoreCommand (): Command {
  return new Command('stage-restore')
    .summary('create the restored member\'s data')
    .option('--archive', 'read the backup from the inherited file descriptor')
    .action(async (flags: { readonly archive?: true }) => {
      const { stageRestore } = await import('../../member/restore/stage.ts')
      const { INHERITED_FD, receiveInput, reportToInstaller } = await import('../../install/steps/subcommand.ts')
      const { input, signal } = await receiveInput()
      const archive = flags.archive && createReadStream('', { fd: INHERITED_FD, start: 0 })
      await stageRestore(input as RestoreSpec, { archive, signal, onProgress: reportToInstaller })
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
