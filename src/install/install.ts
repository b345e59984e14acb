/** Makes Lockkeeper a service of systemd on this host, and takes it away again. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { isSea } from 'node:sea'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { findPathOwner } from '../lib/path-owner.ts'
import { withOwnerOf } from '../lib/privileges.ts'
import { readFileIfExists } from '../pki/files.ts'
import { readServerFile, serverFilePath } from '../server/state-file.ts'
import { checkServerReady } from '../server/health.ts'
import { UsageError } from '../lib/errors.ts'
import { verifyServiceData } from './data-check.ts'
import { replaceFile } from './files.ts'
import { planWithJoinApi, planWithoutJoinApi } from './k0s-unit.ts'
import { INSTALLED, placeEtcd, placeProgram } from './binaries.ts'
import { lastWords, listening, readUnit, requireSystemd, show, systemctl, unitFile } from './systemd.ts'
import { isAttachedServer, SERVICES, parseUnitSettings, renderUnit } from './units.ts'
import type { ServiceRole, UnitSettings } from './units.ts'

type Tell = (line: string) => void

const USER = 'lockkeeper'
export const TOKEN_FILE = '/etc/lockkeeper/token'

/** k0s needs a minute or two when it has just been restarted. */
const READY_WITHIN_MS = 240_000
/** Of a first start. Whoever waits longer is told why. */
const USUAL_START_MS = 10_000
const LOOK_EVERY_MS = 500

interface Wanted {
  readonly role: ServiceRole
  /** As `commandLine` writes them. */
  readonly options: string
  /** Without options, a service that is there keeps its own. */
  readonly keepsOptions: boolean
  /** For a member that has not joined yet. */
  readonly token?: string | undefined
}

/**
 * Installs the service, or changes it, and starts it, now and at each boot. Resolves when it serves.
 * @throws UsageError, Error; a service that ran before runs again then, as it did
 */
export async function install ({ role, options: given, keepsOptions, token }: Wanted, tell: Tell): Promise<void> {
  requireSystemd()
  const { name } = SERVICES[role]
  const before = await readInstalled(role)
  const options = given === '' && keepsOptions ? before?.settings.options ?? '' : given
  if (isAttachedServer(role, options)) {
    requireRootOwnedState()
  } else {
    // Throws for a foreign etcd.service, which would occupy our ports.
    await readInstalled('member')
    await verifyServiceData(role, SERVICES[role].dataDir, options)
  }
  if (given !== options) tell(`the options stay as they are: ${options}`)
  const isK0s = role === 'server' && /(^| )"?--k0s\b/.test(options)
  const turnOffJoinApi = isK0s ? await planWithoutJoinApi() : undefined
  const etcd = isAttachedServer(role, options) ? undefined : await placeEtcd(before?.settings.etcd, tell)
  const program = await placeProgram(tell)
  const unit = renderUnit(role, program.command, options, etcd)
  if (!isAttachedServer(role, options)) await makeUser()
  if (token !== undefined) await writeToken(token)

  const runs = await show(name, 'ActiveState') === 'active'
  // A voter is not restarted for a new version of Lockkeeper, which does nothing while etcd runs.
  if (runs && unit === before?.text && (role === 'member' || !program.isNew)) {
    tell(`${name}.service goes on as it was`)
    return
  }
  await writeUnit(name, unit)
  tell(`${name}.service starts now, and at each boot`)
  if (turnOffJoinApi !== undefined) {
    tell('restarting k0s without its own join API (--disable-components=control-api)')
    await turnOffJoinApi()
  }
  const start = async (): Promise<void> => role === 'server' ? startServer(isK0s, tell) : startMember(tell)
  try {
    await start()
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error)
    if (!runs || before === undefined || before.text === unit) {
      throw new Error(`${why}\nsystemd tries again every few seconds. To change something, run this again`)
    }
    await writeUnit(name, before.text)
    const now = await start().then(() => 'So it runs with the options of before again', (again: unknown) =>
      `With the options of before it does not run either: ${again instanceof Error ? again.message : String(again)}`)
    throw new Error(`${why}\n${now}`)
  }
  if (role === 'member') tell('etcd runs, and becomes a voter as soon as it has the data')
  else if (before === undefined) tell(await nextStep(isK0s))
}

async function nextStep (isK0s: boolean): Promise<string> {
  if (isK0s) return 'Next, let controllers join as usual: `k0s token create --role controller`'
  const { dataDir } = SERVICES.server
  const hasCaKey = await withOwnerOf(serverFilePath(dataDir), async () =>
    existsSync((await readServerFile(dataDir))?.caKeyFile ?? ''))
  return hasCaKey
    ? 'Next, run `lockkeeper token create`, and `lockkeeper install member TOKEN` on each of the other hosts'
    : 'This server does not have the key of etcd\'s CA, so joiners need certificates of their own (--cert-dir)'
}

/**
 * Stops the service and removes what `install` has put on this host, except data.
 * @throws Error
 */
export async function uninstall (role: ServiceRole, tell: Tell): Promise<void> {
  const { name, dataDir } = SERVICES[role]
  await systemctl('disable', '--now', '--quiet', name)
  await rm(unitFile(name))
  if (role === 'member') await rm(TOKEN_FILE, { force: true })
  await systemctl('daemon-reload')
  const turnOnJoinApi = role === 'server' ? await planWithJoinApi() : undefined
  if (turnOnJoinApi !== undefined) {
    tell('restarting k0s with its own join API')
    await turnOnJoinApi()
  }
  const units = await Promise.all(Object.values(SERVICES).map(async other => readFileIfExists(unitFile(other.name))))
  if (isSea() && units.every(unit => unit?.includes(INSTALLED) !== true)) await rm(INSTALLED, { force: true })
  tell(`${name}.service is gone; its data stays in ${dataDir}`)
}

interface Installed {
  readonly text: string
  readonly settings: UnitSettings
}

/**
 * @returns undefined where there is none
 * @throws UsageError when the service of that name is another program's, or the operator has masked it
 */
export async function readInstalled (role: ServiceRole): Promise<Installed | undefined> {
  requireSystemd()
  const { name } = SERVICES[role]
  if (await show(name, 'LoadState') === 'masked') {
    throw new UsageError(`somebody has masked ${name}.service: run \`systemctl unmask ${name}\` first`)
  }
  const text = await readFileIfExists(unitFile(name))
  const whole = await readUnit(name)
  const settings = parseUnitSettings(role, whole ?? '')
  if (text !== undefined && settings !== undefined) return { text, settings }
  // A package brings its unit along, whether anybody uses it or not.
  const isUnused = text === undefined && /^(inactive|failed)$/.test(await show(name, 'ActiveState'))
  if (whole === undefined || isUnused) return undefined
  throw new UsageError(`${name}.service is there already, and is not Lockkeeper's. If nobody needs it, stop it ` +
    `(\`systemctl disable --now ${name}\`)${text === undefined ? '' : ` and move ${unitFile(name)} away`}`)
}

/** systemd would chown the directory to root, which would then trust the files and links left by its former owner. */
function requireRootOwnedState (): void {
  const { name, dataDir } = SERVICES.server
  if (findPathOwner(serverFilePath(dataDir)).kind === 'root') return
  throw new UsageError(`cannot install a server that runs as root: another user controls ${dataDir}. If its keys and ` +
    `etcd data are no longer in use, run \`systemctl stop ${name}\`, move the directory away, and try again`)
}

/**
 * Creates the service user. Leaves directory ownership to systemd (StateDirectory=): a recursive chown is unsafe if
 * the user already owns the directory, which may contain hard links to root's files.
 */
async function makeUser (): Promise<void> {
  await run('systemd-sysusers', '--inline', `u ${USER} -`)
}

async function writeToken (token: string): Promise<void> {
  await mkdir(dirname(TOKEN_FILE), { recursive: true })
  await replaceFile(TOKEN_FILE, `${token}\n`, 0o600)
  await run('chown', `${USER}:`, TOKEN_FILE)
}

async function writeUnit (name: string, text: string): Promise<void> {
  await replaceFile(unitFile(name), text, 0o644)
  await systemctl('daemon-reload')
  await systemctl('enable', '--quiet', name)
}

/** @param isPatient k0s may have to create its files first; the service tries again until then */
async function startServer (isPatient: boolean, tell: Tell): Promise<void> {
  const { name, dataDir } = SERVICES.server
  const sinceMs = Date.now()
  await systemctl('restart', name)
  const startedAt = performance.now()
  for (let told = ''; ;) {
    // The directory is unreadable while systemd is changing its owner.
    const trouble = await withOwnerOf(serverFilePath(dataDir), async () => checkServerReady(dataDir))
      .catch((error: unknown) => (error as Error).message)
    if (trouble === undefined) return
    const isUp = await show(name, 'ActiveState') === 'active'
    const why = isUp ? trouble : await lastWords(name, sinceMs)
    const waitedMs = performance.now() - startedAt
    if ((!isUp && !isPatient) || waitedMs > READY_WITHIN_MS) throw new Error(`${name}.service does not serve: ${why}`)
    if (waitedMs > USUAL_START_MS && why !== told) {
      tell(`waiting: ${why}`)
      told = why
    }
    await pause(LOOK_EVERY_MS)
  }
}

async function startMember (tell: Tell): Promise<void> {
  const { name } = SERVICES.member
  const sinceMs = Date.now()
  await listening(name, tell, async () => systemctl('restart', name)).catch(async () => {
    throw new Error(`${name}.service does not start: ${await lastWords(name, sinceMs)}`)
  })
}

async function run (program: string, ...args: readonly string[]): Promise<void> {
  await promisify(execFile)(program, args)
}
