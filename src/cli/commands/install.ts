import { Command, Option } from 'commander'
import { bootstrapCluster, splitSharedFlags } from '../../cluster/bootstrap/bootstrap.ts'
import type { BootstrapSpec } from '../../cluster/bootstrap/bootstrap.ts'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { Plan, Planner } from '../../cluster/plan/plan.ts'
import { stageRestore } from '../../cluster/restore/stage.ts'
import type { RestoreSpec } from '../../cluster/restore/stage.ts'
import type { ConfigValues } from '../../config/file.ts'
import { groupOptions, joinOptions, serveOptions, settingOptions, settingsFromFlags } from '../../config/options.ts'
import type { GroupFlags, JoinFlags, ServeFlags } from '../../config/options.ts'
import { minorVersion, path } from '../../config/parse.ts'
import { parseSettings } from '../../config/settings.ts'
import { parseFlags } from '../../etcd/flags.ts'
import { UsageError } from '../../lib/errors.ts'
import { parseExtraFlags } from '../../member/etcd/config.ts'
import { planK0sInstall } from '../../platforms/k0s/install.ts'
import { planMemberInstall } from '../../platforms/systemd/member.ts'
import type { MemberRequest } from '../../platforms/systemd/member.ts'
import { planServerInstall } from '../../platforms/systemd/server/install.ts'
import type { ServerRequest } from '../../platforms/systemd/server/service.ts'
import { emptyConfig, mergeConfig, readServiceConfig } from '../../platforms/systemd/service-config.ts'
import type { ServiceConfig } from '../../platforms/systemd/service-config.ts'
import type { InitRequest } from '../../platforms/systemd/steps/bootstrap.ts'
import { listProgramChanges } from '../../platforms/systemd/steps/program.ts'
import { INHERITED_FD, runSubcommand } from '../../platforms/systemd/steps/subcommand.ts'
import type { ServiceRole } from '../../platforms/systemd/units.ts'
import { ActionCommand } from '../command.ts'
import { setOptionIfUnset } from '../config-file.ts'
import { addInstallerOptions, runInstaller } from '../installer.ts'
import type { InstallerFlags } from '../installer.ts'
import { applyK0sDefaults } from '../k0s.ts'
import { parseOperands, readJoinToken } from '../operands.ts'
import { remediesFor } from '../platform.ts'
import { addServiceOptions, hasAttachedServer, parseServiceOptions } from '../service-options.ts'

const COMMON_HELP = 'If a step fails, the installer rolls back its changes. Rerun this command to upgrade, ' +
  'repair or reconfigure the service. It changes only the given options. To remove one, delete it from the YAML file ' +
  'in /etc/lockkeeper first.'
/** The default of --listen in deploy/systemd/lockkeeper.service. */
const SERVICE_LISTEN = ':9443'
/** The options of a server that give access to one cluster, or lead joiners to it. */
const CLUSTER_OPTIONS = ['pki-dir', 'kubeconfig', 'external-url']

interface InstallFlags extends InstallerFlags {
  readonly dataDir?: string
  readonly binDir?: string
  readonly defaults?: true
}

interface InstallMemberFlags extends InstallFlags, GroupFlags, Pick<JoinFlags, 'tokenFile' | 'moveAside'> {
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
  const command = new ActionCommand(role, { dropPrivileges: 'never', redactsStdout: true, resolvesOptions: true })
  return addInstallerOptions(command, defaultTimeout)
    .option('--data-dir <dir>', `store the data in this directory, and make ${defaultDir} a symlink to it`, path)
    .option('--bin-dir <dir>', 'directory for programs (default: that of the last install, or /usr/local/bin, or ' +
    '/opt/bin if that is read-only)', path)
    .option('--defaults', 'reset the options of an installed service to their defaults')
}

/** Runs the installer, which also names the version of Lockkeeper that it replaces. */
async function runInstall (flags: InstallFlags, planner: Planner): Promise<void> {
  await runInstaller(flags, async context => {
    const plan = await planner(context)
    return { ...plan, versionChanges: [...await listProgramChanges(), ...plan.versionChanges ?? []] }
  })
}

function installServerCommand (): Command {
  const command = createSubcommand('server', '/var/lib/lockkeeper', '5m')
    .summary('install the join API')
    .description('Copies Lockkeeper to --bin-dir, starts a systemd service that runs `lockkeeper serve` with ' +
      'the given options, and waits until the join API is ready. Never bootstraps a cluster: without --k0s or ' +
      '--etcd-endpoints, the API uses the member on this host. With --k0s, also guards the start of k0s, disables ' +
      'its built-in join API, and restarts it if necessary. Run it before `k0s start` to avoid that restart: the ' +
      'server then waits for k0s. Fails if k0s would not come up and may have the last copy of its data or keys, ' +
      `because k0sctl resets such a host. ${COMMON_HELP}`)
    .addHelpText('after', `
Examples:
  lockkeeper install server --k0s --dry-run
  lockkeeper install server --etcd-endpoints http://127.0.0.1:2379
`)
  const options = serveOptions()
  const listen = options.find(option => option.name() === 'listen')
  listen?.default(listen.defaultValue, SERVICE_LISTEN)
  const getGivenOptions = addServiceOptions(command, options)
  return command.action(async (flags: InstallFlags) => runInstall(flags, async context => {
    const given = getGivenOptions()
    const config = await chooseConfig('server', given, [], flags, context)
    const keptOptions = CLUSTER_OPTIONS.filter(name => config.has(name) && !(name in given))
    const { dataDir, binDir } = flags
    const { k0s } = (await parseServiceOptions('server', config)).opts<{ k0s?: string | true }>()
    const planInstall = async (): Promise<Plan> =>
      planServerInstall({ config, flags: await parseServeFlags(config), dataDir, binDir, keptOptions }, context)
    if (!k0s) return planInstall()
    return planK0sInstall({ k0sDir: k0s === true ? undefined : k0s, binDir, planInstall }, context)
  }))
}

/** Plans `install server --k0s` with the installed options, even on a controller whose cluster has no quorum. */
export async function planK0sServer (context: PlanContext): Promise<Plan> {
  const installed = await readServiceConfig('server')
  const config = installed.has('k0s') ? installed : mergeConfig(installed, { k0s: true })
  return planServerInstall({ config, flags: await parseServeFlags(config), dataDir: undefined }, context)
}

async function parseServeFlags (config: ServiceConfig): Promise<ServeFlags> {
  const service = await parseServiceOptions('server', config)
  await applyK0sDefaults(service)
  setOptionIfUnset(service, 'listen', SERVICE_LISTEN)
  return service.opts<ServeFlags>()
}

/** Returns a member's config, and its options as the service will parse them. */
export async function parseMemberConfig (
  config: ServiceConfig
): Promise<Pick<MemberRequest, 'config' | 'flags' | 'etcdFlags' | 'extraFlags'>> {
  const flags = (await parseServiceOptions('member', config)).opts<JoinFlags>()
  const etcdFlags = flags.etcdFlags ?? []
  return { config, flags, etcdFlags, extraFlags: parseExtraFlags(etcdFlags) }
}

function installMemberCommand (): Command {
  const command = createSubcommand('member', '/var/lib/etcd', '30m')
    .summary('install an etcd member that joins a cluster, or creates one with --init or --bootstrap-expect')
    .description('Copies Lockkeeper to --bin-dir, downloads etcd if this host has none, starts a systemd ' +
      'service that runs etcd, and waits until the member is a voter. Before each start, Lockkeeper checks the ' +
      'membership and joins the cluster if necessary. In a standalone cluster, also installs the join API. ' +
      COMMON_HELP)
    .argument('[token]', 'join token; prefer --token-file or LOCKKEEPER_TOKEN, because `ps` shows arguments')
    .usage('[options] [token] [-- etcd flags]')
    .allowExcessArguments()
    .addOption(new Option('--init', 'bootstrap a new cluster, unless this host already has a member')
      .conflicts(['tokenFile', 'certDir', 'moveAside', 'bootstrapExpect']))
    .addOption(new Option('--rejoin', 'replace this host\'s member unless it is a healthy voter; its data is renamed')
      .conflicts(['init', 'moveAside']))
    .option('--move-aside <member>', 'rename the data of the stopped member with this ID, and join as a new member')
    .option('--etcd-version <minor>', 'install this minor version of etcd, such as 3.6, or upgrade to it', minorVersion)
    .addHelpText('after', `
Examples:
  lockkeeper install member --init
  lockkeeper install member --init --max-members 5 -- --quota-backend-bytes=8589934592
  lockkeeper install member --pki-dir pki --token-file token --bootstrap-expect 3 --dead-member-timeout 10m
  lockkeeper install member --token-file -
  lockkeeper install member --token-file token --peer-url https://10.0.0.2:2380 --data-dir /srv/etcd
  lockkeeper install member --rejoin --token-file -
  lockkeeper install member --etcd-version 3.6
`)
  const getGivenOptions = addServiceOptions(command, joinOptions())
  const pkiDirOption = new Option('--pki-dir <dir>', 'directory with existing CAs, and with any tokens from ' +
    '`lockkeeper token pre-shared` (default: generate the CAs)')
  const { bootstrapExpect, peers } = groupOptions()
  const clusterOptions = [bootstrapExpect.conflicts('certDir'), peers, pkiDirOption.argParser(path)]
  for (const option of [...clusterOptions, ...Object.values(settingOptions())]) {
    command.addOption(option.helpGroup('Options for a new cluster (see also `lockkeeper settings`):'))
  }
  return command.action(async (_token: unknown, flags: InstallMemberFlags) => {
    // Hide the token from `ps`.
    process.title = 'lockkeeper install'
    await runInstall(flags, async context => {
      const { tokenFile, dataDir, binDir, etcdVersion, moveAside, rejoin = false, dryRun = false } = flags
      const operands = parseOperands(command)
      const hasToken = (operands.argument ?? tokenFile ?? process.env['LOCKKEEPER_TOKEN']) !== undefined
      const { init, etcdFlags } = await parseInit(flags, operands.etcdFlags, hasToken)
      const token = hasToken ? await readJoinToken(operands.argument, tokenFile, context.signal) : undefined
      const given = { ...getGivenOptions(), 'token-file': undefined }
      const config = await chooseConfig('member', given, etcdFlags, flags, context)
      const request = { ...await parseMemberConfig(config), dataDir, binDir, token, dryRun }
      const server = await readMemberServerOptions()
      return planMemberInstall({ ...request, init, rejoin, moveAside, etcdVersion, server }, context)
    })
  })
}

/** Separates the settings of a new cluster from the etcd flags that belong in this member's config file. */
async function parseInit (
  flags: InstallMemberFlags, etcdFlags: readonly string[], hasToken: boolean
): Promise<{ readonly init: InitRequest | undefined, readonly etcdFlags: readonly string[] }> {
  const { init, bootstrapExpect: expect, pkiDir, peers } = flags
  const settings = settingsFromFlags(flags)
  if (init === undefined && expect === undefined) {
    const [name] = Object.keys(settings)
    if (pkiDir !== undefined) throw new UsageError('--pki-dir requires --init or --bootstrap-expect')
    if (peers !== undefined) throw new UsageError('--peers requires --init or --bootstrap-expect')
    if (name === undefined) return { init, etcdFlags }
    throw new UsageError(`--${name} requires --init or --bootstrap-expect`,
      { hint: 'In an existing cluster, use `lockkeeper settings set`' })
  }
  if (init === true && hasToken) {
    throw new UsageError('cannot use --init with a token: --init creates a cluster, and a token joins one',
      { hint: 'To give every host the same command, use --bootstrap-expect instead' })
  }
  if (expect !== undefined && (!hasToken || pkiDir === undefined)) {
    throw new UsageError('--bootstrap-expect requires --pki-dir and a token',
      { hint: 'Create both with `lockkeeper token pre-shared`' })
  }
  const { shared, local } = splitSharedFlags(etcdFlags)
  const request = { settings: parseSettings({ ...shared, ...settings }), pkiDir, expect, peers, remediesFor }
  return { init: request, etcdFlags: local }
}

/** Returns the options for the join API beside the member: those of the installed one, or else the defaults. */
export async function readMemberServerOptions (): Promise<ServerRequest | undefined> {
  if (await hasAttachedServer()) return undefined
  const config = await readServiceConfig('server')
  return { config, flags: await parseServeFlags(config), dataDir: undefined }
}

/** Creates the command that `install member` runs as the service's user. It reads its input from stdin. */
function bootstrapCommand (): Command {
  return new ActionCommand('bootstrap', { dropPrivileges: 'never', redactsStdout: true })
    .summary('create the first member\'s data')
    .action(async () => runSubcommand(async (input, { signal }) => bootstrapCluster(input as BootstrapSpec, signal)))
}

/** Creates the command that `restore` runs as the service's user. It reads its input from stdin. */
function stageRestoreCommand (): Command {
  return new ActionCommand('stage-restore', { dropPrivileges: 'never', redactsStdout: true })
    .summary('create the restored member\'s data')
    .action(async () => runSubcommand(async (input, context) => {
      await stageRestore(input as RestoreSpec, { ...context, backupFd: INHERITED_FD })
    }))
}

/** Merges the given options into those of the installed service, and reports the result. */
async function chooseConfig (
  role: ServiceRole, given: ConfigValues, etcdFlags: readonly string[], flags: InstallFlags, { onEvent }: PlanContext
): Promise<ServiceConfig> {
  const hasStray = etcdFlags.some((arg, index) => !arg.startsWith('-') && !/^-[^=]+$/.test(etcdFlags[index - 1] ?? ''))
  if (hasStray) throw new UsageError('invalid etcd flags: expected --NAME=VALUE', { code: 'EtcdFlagInvalid' })
  const current = await readServiceConfig(role)
  const config = mergeConfig(flags.defaults === true ? emptyConfig(role) : current, given, parseFlags(etcdFlags))
  if (JSON.stringify(current) !== '{}') onEvent({ kind: 'progress', message: `options: ${JSON.stringify(config)}` })
  return config
}
