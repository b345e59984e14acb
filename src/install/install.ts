/** Installs and uninstalls Lockkeeper's systemd services. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { isSea } from 'node:sea'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { errorMessage, LockkeeperError, UsageError } from '../lib/errors.ts'
import { findPathOwner } from '../lib/path-owner.ts'
import { withOwnerOf } from '../lib/privileges.ts'
import type { Result } from '../lib/result.ts'
import { readFileIfExists } from '../pki/files.ts'
import { checkServerReady } from '../server/health.ts'
import { readServerFile, serverFilePath } from '../server/state-file.ts'
import { INSTALLED_BINARY, installEtcdBinary, installLockkeeperBinary } from './binaries.ts'
import type { ProgressLog } from './binaries.ts'
import { verifyServiceData } from './data-check.ts'
import { replaceFile } from './files.ts'
import { planDisableJoinApi, planRestoreJoinApi, restartK0s } from './k0s-unit.ts'
import {
  followJournal, readEffectiveUnit, readFailureMessage, readUnitProperty, requireSystemd, systemctl, unitFilePath
} from './systemd.ts'
import { isAttachedServer, parseUnitSettings, renderUnit, SERVICES } from './units.ts'
import type { ServiceRole, UnitSettings } from './units.ts'

const SERVICE_USER = 'lockkeeper'
export const TOKEN_FILE = '/etc/lockkeeper/token'

/** k0s takes a minute or two to come up after a restart. */
const READY_TIMEOUT_MS = 240_000
/** If startup takes longer than this, the installer reports what it is waiting for. */
const SLOW_START_MS = 10_000
const POLL_INTERVAL_MS = 500

const execFileAsync = promisify(execFile)

interface InstallRequest {
  readonly role: ServiceRole
  /** The service's options, quoted with `quoteCommandLine`. If empty, an installed service keeps its current ones. */
  readonly options: string
  /** Discards the current options even if `options` is empty. */
  readonly resetOptions: boolean
  /** The join token, required for a member that has not joined yet. */
  readonly token?: string | undefined
}

interface InstalledUnit {
  readonly text: string
  readonly settings: UnitSettings
}

/**
 * Installs or updates a service, enables it, and waits until it is ready.
 * @throws UsageError if a preflight check fails
 * @throws LockkeeperError if the service fails to start. A service that was running is first rolled back.
 */
export async function install (request: InstallRequest, log: ProgressLog): Promise<void> {
  requireSystemd()
  const { role, token } = request
  const { name, dataDir } = SERVICES[role]
  const previous = await readInstalledUnit(role)
  const options = request.options === '' && !request.resetOptions ? previous?.settings.options ?? '' : request.options
  const isAttached = isAttachedServer(role, options)
  if (isAttached) {
    requireRootOwnedState()
  } else {
    // This throws if a foreign etcd.service exists, which would occupy our ports.
    await readInstalledUnit('member')
    await verifyServiceData(role, dataDir, options)
  }
  if (options !== request.options) log(`keeping the current options: ${options}`)
  const isK0s = role === 'server' && /(^| )"?--k0s\b/.test(options)
  const k0sUnit = isK0s ? await planDisableJoinApi() : undefined
  const etcdBinary = isAttached ? undefined : await installEtcdBinary(previous?.settings.etcdBinary, log)
  const program = await installLockkeeperBinary(log)
  const unit = renderUnit(role, program.command, options, etcdBinary)
  if (!isAttached) await createServiceUser()
  if (token !== undefined) await writeToken(token)

  const wasActive = await readUnitProperty(name, 'ActiveState') === 'active'
  // A Lockkeeper upgrade does not restart a member, because its service runs Lockkeeper only before etcd starts.
  if (wasActive && unit === previous?.text && (role === 'member' || !program.mayHaveChanged)) {
    log(`${name}.service is up to date`)
    return
  }
  await writeAndEnableUnit(name, unit)
  log(`enabled ${name}.service; starting it now`)
  if (k0sUnit !== undefined) {
    log('restarting k0s with its built-in join API disabled (--disable-components=control-api)')
    await restartK0s(k0sUnit)
  }
  const restart = async (): Promise<void> => role === 'server' ? restartServer(isK0s, log) : restartMember(log)
  try {
    await restart()
  } catch (cause) {
    const outcome = wasActive && previous !== undefined && previous.text !== unit
      ? await rollBack(name, previous.text, restart)
      : 'systemd will retry every few seconds. To change the options, rerun this command'
    throw new LockkeeperError(`${errorMessage(cause)}\n${outcome}`, { cause })
  }
  if (role === 'member') log('etcd is running, and will be promoted to voter once it has caught up')
  else if (previous === undefined) log(await describeNextStep(isK0s))
}

/** Restores the previous unit, restarts the service, and returns a description of the outcome. */
async function rollBack (name: string, previousUnit: string, restart: () => Promise<void>): Promise<string> {
  await writeAndEnableUnit(name, previousUnit)
  try {
    await restart()
    return 'Rolled back to the previous options'
  } catch (error) {
    return `The service also failed with the previous options: ${errorMessage(error)}`
  }
}

async function describeNextStep (isK0s: boolean): Promise<string> {
  if (isK0s) return 'To add a controller, create a token as usual: `k0s token create --role controller`'
  const { dataDir } = SERVICES.server
  const hasCaKey = await withOwnerOf(serverFilePath(dataDir), async () =>
    existsSync((await readServerFile(dataDir))?.caKeyFile ?? ''))
  return hasCaKey
    ? 'To add members, run `lockkeeper token create` here, then `lockkeeper install member TOKEN` on each new host'
    : 'This server does not have the etcd CA key, so each joiner must provide its certificates with --cert-dir'
}

/** Stops a service and reverts {@link install}, but leaves the data directory in place. */
export async function uninstall (role: ServiceRole, log: ProgressLog): Promise<void> {
  const { name, dataDir } = SERVICES[role]
  await systemctl('disable', '--now', '--quiet', name)
  await rm(unitFilePath(name))
  if (role === 'member') await rm(TOKEN_FILE, { force: true })
  await systemctl('daemon-reload')
  const k0sUnit = role === 'server' ? await planRestoreJoinApi() : undefined
  if (k0sUnit !== undefined) {
    log('restarting k0s with its built-in join API enabled')
    await restartK0s(k0sUnit)
  }
  const units = await Promise.all(Object.values(SERVICES).map(service => readFileIfExists(unitFilePath(service.name))))
  const isBinaryInUse = units.some(unit => unit?.includes(INSTALLED_BINARY))
  if (isSea() && !isBinaryInUse) await rm(INSTALLED_BINARY, { force: true })
  log(`removed ${name}.service; its data remains in ${dataDir}`)
}

/**
 * Returns the unit that Lockkeeper installed for a role, or undefined if there is none.
 * @throws UsageError if the unit is masked or belongs to another program
 */
export async function readInstalledUnit (role: ServiceRole): Promise<InstalledUnit | undefined> {
  requireSystemd()
  const { name } = SERVICES[role]
  if (await readUnitProperty(name, 'LoadState') === 'masked') {
    throw new UsageError(`${name}.service is masked. Run \`systemctl unmask ${name}\` first`)
  }
  const text = await readFileIfExists(unitFilePath(name))
  const effectiveUnit = await readEffectiveUnit(name)
  const settings = parseUnitSettings(role, effectiveUnit ?? '')
  if (text !== undefined && settings !== undefined) return { text, settings }
  // Distribution packages ship a unit even if the service is never used.
  const isUnused = text === undefined && /^(inactive|failed)$/.test(await readUnitProperty(name, 'ActiveState'))
  if (effectiveUnit === undefined || isUnused) return undefined
  throw new UsageError(`${name}.service already exists and is not managed by Lockkeeper. If it is no longer needed, ` +
    `run \`systemctl disable --now ${name}\`${text === undefined ? '' : ` and move ${unitFilePath(name)} aside`}`)
}

/**
 * Checks that only root controls the server's data directory. Otherwise systemd would chown it to root, and the server
 * would trust any files and links that the previous owner left there.
 */
function requireRootOwnedState (): void {
  const { name, dataDir } = SERVICES.server
  if (findPathOwner(serverFilePath(dataDir)).kind === 'root') return
  throw new UsageError(`cannot install a server that runs as root: another user controls ${dataDir}. If its keys and ` +
    `etcd data are no longer in use, run \`systemctl stop ${name}\`, move the directory aside, and try again`)
}

/**
 * Creates the service user. Directory ownership is left to systemd (StateDirectory=): a recursive chown is unsafe if
 * the user already owns the directory, which may contain hard links to root's files.
 */
async function createServiceUser (): Promise<void> {
  await execFileAsync('systemd-sysusers', ['--inline', `u ${SERVICE_USER} -`])
}

async function writeToken (token: string): Promise<void> {
  await mkdir(dirname(TOKEN_FILE), { recursive: true })
  await replaceFile(TOKEN_FILE, `${token}\n`, 0o600)
  await execFileAsync('chown', [`${SERVICE_USER}:`, TOKEN_FILE])
}

async function writeAndEnableUnit (name: string, text: string): Promise<void> {
  await replaceFile(unitFilePath(name), text, 0o644)
  await systemctl('daemon-reload')
  await systemctl('enable', '--quiet', name)
}

/** Restarts the server's service and waits until the server is ready. */
async function restartServer (isK0s: boolean, log: ProgressLog): Promise<void> {
  const { name, dataDir } = SERVICES.server
  const journalSinceMs = Date.now()
  await systemctl('restart', name)
  const startedAtMs = performance.now()
  let lastMessage = ''
  for (;;) {
    // Retry on errors, because the directory is unreadable while systemd is changing its owner.
    const readiness = await withOwnerOf(serverFilePath(dataDir), async () => checkServerReady(dataDir))
      .catch((error: unknown): Result => ({ ok: false, message: errorMessage(error) }))
    if (readiness.ok) return
    const isActive = await readUnitProperty(name, 'ActiveState') === 'active'
    const message = isActive ? readiness.message : await readFailureMessage(name, journalSinceMs)
    const elapsedMs = performance.now() - startedAtMs
    // On a k0s controller, the service is expected to fail and restart until k0s has created its files.
    if ((!isActive && !isK0s) || elapsedMs > READY_TIMEOUT_MS) {
      throw new LockkeeperError(`${name}.service did not become ready: ${message}`)
    }
    if (elapsedMs > SLOW_START_MS && message !== lastMessage) {
      log(`waiting: ${message}`)
      lastMessage = message
    }
    await sleep(POLL_INTERVAL_MS)
  }
}

/** Restarts the member's service, and relays the joiner's progress until etcd is ready. */
async function restartMember (log: ProgressLog): Promise<void> {
  const { name } = SERVICES.member
  const journalSinceMs = Date.now()
  try {
    await followJournal(name, log, async () => systemctl('restart', name))
  } catch (cause) {
    const message = await readFailureMessage(name, journalSinceMs)
    throw new LockkeeperError(`${name}.service failed to start: ${message}`, { cause })
  }
}
