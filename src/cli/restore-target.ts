/** Chooses the platform that `lockkeeper restore` restores onto, and gives up root where that platform needs none. */
import { existsSync } from 'node:fs'
import { open } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { Command } from 'commander'
import type { RestoreHost } from '../cluster/restore/host.ts'
import { notStandalone } from '../cluster/restore/source.ts'
import type { ConfigValues } from '../config/file.ts'
import { defaultDataDir, runOptions } from '../config/options.ts'
import type { RunFlags } from '../config/options.ts'
import { isLocked } from '../lib/directory-lock.ts'
import * as durable from '../lib/durable.ts'
import { UsageError } from '../lib/errors.ts'
import { findPathOwner } from '../lib/path-owner.ts'
import { dropPrivilegesFor, isRoot } from '../lib/privileges.ts'
import { ignoreInaccessible, serverMemberDir } from '../member/state/discovery.ts'
import { readMemberInventory } from '../member/state/inventory.ts'
import { processPlatform } from '../platforms/process/platform.ts'
import { RUN_LOCK } from '../platforms/process/suspension.ts'
import { openSystemdHost } from '../platforms/systemd/restore.ts'
import { mergeConfig, readServiceConfig } from '../platforms/systemd/service-config.ts'
import { hasSystemd } from '../platforms/systemd/systemctl.ts'
import { configPath, isInstalled } from '../platforms/systemd/units.ts'
import { readK0sUnit } from '../server/k0s/unit.ts'
import type { K0sUnit } from '../server/k0s/unit.ts'
import { serverFilePath } from '../server/server-file.ts'
import { formatRunCommand, listRunOptions } from './commands/init.ts'
import { parseMemberConfig, readMemberServerOptions } from './commands/install.ts'
import { applyConfigFile, applyConfigSwitches } from './config-file.ts'
import { environment } from './environment.ts'
import type { InstallerScope } from './installer.ts'
import { withOptions } from './options.ts'

/** The options of `restore` that say where the member goes. */
export interface TargetFlags {
  /** False with --no-systemd. */
  readonly systemd: boolean
  readonly dataDir?: string
  readonly config?: string
  readonly listen?: string
  readonly name?: string
  readonly peerUrl?: string
  readonly etcdVersion?: string
  readonly binDir?: string
}

interface TargetRequest {
  readonly flags: TargetFlags
  /** The arguments after `--`. */
  readonly etcdFlags: readonly string[]
  /** The path of the backup, `-` for stdin, or undefined for the local data. */
  readonly file: string | undefined
  /** Returns the options for the config file of etcd.service. */
  readonly getServiceOptions: () => ConfigValues
  /** The result of {@link parseRunOptions}. */
  readonly run: Command
}

interface RestoreTarget {
  readonly scope: InstallerScope
  /** Call it only once the installer's lock is held. */
  readonly openHost: () => Promise<RestoreHost>
  /** The backup, if it was opened before this process gave up root. */
  readonly openedFile?: FileHandle | undefined
}

/** What decides between the services and `lockkeeper run`, on a host. */
export interface HostFacts {
  readonly isSystemdDeclined: boolean
  /** True if the directory that `run` would use has its node. */
  readonly hasRunNode: boolean
  readonly isDefaultDir: boolean
  readonly hasMemberService: boolean
  readonly canInstallServices: boolean
}

/** Decides whether a restore installs the services, or restores the node of `lockkeeper run`. */
export function decideHostPlatform (facts: HostFacts): 'systemd' | 'process' | 'ambiguous' {
  if (facts.isSystemdDeclined) return 'process'
  const mayMeanService = facts.hasMemberService && facts.isDefaultDir
  if (facts.hasRunNode) return mayMeanService && facts.canInstallServices ? 'ambiguous' : 'process'
  if (facts.canInstallServices) return 'systemd'
  // An operator who has forgotten sudo should be told so, and not find the cluster in a home directory.
  return mayMeanService ? 'systemd' : 'process'
}

/** Returns the unit of this host's k0s controller, unless the operator means a node of `lockkeeper run`. */
export async function findK0sTarget (flags: TargetFlags, run: Command): Promise<K0sUnit | undefined> {
  const { isSystemdDeclined, hasRunNode } = await gatherHostFacts(flags, run.opts<RunFlags>().dataDir)
  return isSystemdDeclined || hasRunNode ? undefined : readK0sUnit()
}

/**
 * Returns where to restore. For `lockkeeper run`, permanently switches to the user who owns its directory.
 * @throws UsageError if an option does not apply there, or either platform could be meant
 */
export async function chooseRestoreTarget (request: TargetRequest): Promise<RestoreTarget> {
  const hostOption = request.flags.binDir === undefined ? findRunOption(request) : '--bin-dir'
  const fixed = await environment.prepareRestore?.(hostOption)
  if (fixed !== undefined) return { scope: { needsSystemd: false, lockDir: fixed.lockDir }, openHost: fixed.openHost }
  const { run } = request
  const { dataDir: nodeDir } = run.opts<RunFlags>()
  const facts = await gatherHostFacts(request.flags, nodeDir)
  const platform = decideHostPlatform(facts)
  if (platform === 'ambiguous') {
    const { path } = serverMemberDir(nodeDir)
    throw new UsageError(`cannot select a member: this host has one in etcd.service, and one in ${path}`, {
      code: 'MemberAmbiguous',
      hint: 'To restore the latter for `lockkeeper run`, add --no-systemd. To restore the service, stop that node, ' +
        'and rename its directory'
    })
  }
  return platform === 'systemd' ? systemdTarget(request, facts) : processTarget(request, run)
}

/**
 * Returns a command with the options that `lockkeeper run` would have, given the same environment and config file.
 * Also sets the switches of `restore` from that file.
 */
export async function parseRunOptions (restore: Command, loadProgram: () => Promise<Command>): Promise<Command> {
  const { config, dataDir, listen, name, peerUrl } = restore.opts<TargetFlags>()
  const given = Object.entries({ config, 'data-dir': dataDir, listen, name, 'peer-url': peerUrl })
  const args = given.flatMap(([option, value]) => value === undefined ? [] : [`--${option}=${value}`])
  const run = withOptions(new Command(), runOptions()).exitOverride().parse(args, { from: 'user' })
  const content = await applyConfigFile(run, loadProgram)
  if (content !== undefined) applyConfigSwitches(restore, content, run.getOptionValue('config') as string)
  return run
}

async function gatherHostFacts ({ systemd }: TargetFlags, nodeDir: string): Promise<HostFacts> {
  // A node that is still waiting to join may have written nothing yet.
  const isRunAlive = await isLocked(nodeDir, RUN_LOCK).catch(ignoreInaccessible) === true
  const { entries } = await readMemberInventory(serverMemberDir(nodeDir))
  return {
    isSystemdDeclined: !systemd,
    hasRunNode: isRunAlive || entries.length > 0,
    isDefaultDir: nodeDir === defaultDataDir(process.env),
    hasMemberService: hasSystemd() && await isInstalled('member').catch(ignoreInaccessible) === true,
    canInstallServices: hasSystemd() && isRoot()
  }
}

function findRunOption ({ flags, etcdFlags }: TargetRequest): string | undefined {
  if (flags.config !== undefined) return '--config'
  if (flags.listen !== undefined) return '--listen'
  return etcdFlags[0]
}

function systemdTarget (request: TargetRequest, { isDefaultDir }: HostFacts): RestoreTarget {
  const isDirInherited = !isDefaultDir && request.flags.dataDir === undefined
  const runOption = findRunOption(request) ?? (isDirInherited ? 'LOCKKEEPER_DATA_DIR or LOCKKEEPER_CONFIG' : undefined)
  if (runOption !== undefined) {
    throw new UsageError(`cannot use ${runOption}: on this host, a restore installs the services, which would ignore ` +
      'it', {
      evidence: [`The member's options are in ${configPath('member')}, so edit that file`],
      hint: 'To restore for `lockkeeper run` instead, add --no-systemd'
    })
  }
  return { scope: {}, openHost: async () => openInstalledHost(request) }
}

async function openInstalledHost ({ flags, getServiceOptions }: TargetRequest): Promise<RestoreHost> {
  const { dataDir, binDir, etcdVersion } = flags
  const given = getServiceOptions()
  const server = await readMemberServerOptions()
  if (server === undefined || await readK0sUnit() !== undefined) throw notStandalone('this host is part of')
  // The restored member issues its own certificates.
  const config = mergeConfig(await readServiceConfig('member'), { ...given, 'cert-dir': undefined })
  const options = { ...await parseMemberConfig(config), dataDir, binDir, etcdVersion, server }
  return openSystemdHost({ ...options, token: undefined, init: undefined, rejoin: false, dryRun: false })
}

async function processTarget (request: TargetRequest, run: Command): Promise<RestoreTarget> {
  if (request.flags.etcdVersion !== undefined) {
    throw new UsageError('cannot use --etcd-version for `lockkeeper run`',
      { hint: 'Set LOCKKEEPER_ETCD_BINARY for both commands' })
  }
  if (request.flags.binDir !== undefined) {
    throw new UsageError('cannot use --bin-dir for `lockkeeper run`', { hint: 'Omit it' })
  }
  // Import lazily, so that the help appears without first loading Fastify.
  const { openProcessHost } = await import('../platforms/process/restore.ts')
  const configured = run.opts<Omit<RunFlags, 'etcdFlags'> & Partial<Pick<RunFlags, 'etcdFlags'>>>()
  const flags = { ...configured, etcdFlags: [...configured.etcdFlags ?? [], ...request.etcdFlags] }
  const openedFile = await becomeOwner(flags.dataDir, request.file)
  await durable.mkdir(flags.dataDir, 0o700)

  const platform = processPlatform(serverMemberDir(flags.dataDir), 'run', listRunOptions(run))
  const runCommand = formatRunCommand(run, request.etcdFlags)
  return {
    scope: { needsSystemd: false, lockDir: flags.dataDir },
    openHost: async () => openProcessHost({ platform, flags, runCommand }),
    openedFile
  }
}

/** Switches to the owner of a node's directory, as `run` does. First opens the backup, which may be private to root. */
async function becomeOwner (nodeDir: string, file: string | undefined): Promise<FileHandle | undefined> {
  const stateFile = serverFilePath(nodeDir)
  const hasOtherOwner = isRoot() && findPathOwner(stateFile).kind === 'user'
  const needsOpening = hasOtherOwner && file !== undefined && file !== '-' && existsSync(file)
  // The owner may not be allowed to read this program's files, and the restore ends with a backup.
  await import('../cluster/backup/create.ts')
  const openedFile = needsOpening ? await open(file) : undefined
  dropPrivilegesFor(stateFile)
  return openedFile
}
