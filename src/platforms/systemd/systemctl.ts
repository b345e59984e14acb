/** Wrappers for systemctl and journalctl. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { text } from 'node:stream/consumers'
import { ERROR_PREFIX, errorMessage, ignoreCodes, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { listAssignments, UNIT_DIR } from '../../lib/unit-file.ts'
import { findFatalMessage } from '../../member/etcd/spawn.ts'

/** The IDs of the messages that systemd logs when a unit ends. See sd-messages.h. */
const UNIT_SUCCEEDED = 'MESSAGE_ID=7ad2d189f7e94e70a38c781354912448'
const UNIT_FAILED = 'MESSAGE_ID=d9b373ed55a64feb8242e02dbe79a49c'

/**
 * - preparing: the start is queued, or the commands that precede the main process are running.
 * - starting: the main process has not reported that it is ready.
 * - restart-pending: the service exited, and systemd will start it again.
 */
export type ServiceStatus = 'stopped' | 'preparing' | 'starting' | 'running' | 'restart-pending'

export interface ServiceState {
  readonly status: ServiceStatus
  /** Identifies the latest start. Empty if there was none. */
  readonly invocationId: string
  /** 0 if there is no main process. */
  readonly pid: number
  /** Whether the unit's files have changed since systemd loaded them. */
  readonly needsReload: boolean
}

/** Returns the path of a service's unit file in /etc, which overrides any unit from a distribution package. */
export function unitFilePath (name: string): string {
  return `${UNIT_DIR}/${name}.service`
}

/** Returns the symlink that `systemctl enable` creates. Managing it directly keeps a package's aliases intact. */
export function enablementLinkPath (name: string): string {
  return `${UNIT_DIR}/multi-user.target.wants/${name}.service`
}

/** Reports whether this host runs systemd. See sd_booted(3). */
export function hasSystemd (): boolean {
  return existsSync('/run/systemd/system')
}

/**
 * Checks that this process can manage systemd services.
 * @throws UsageError if systemd is not running, or the user is not root
 */
export function requireSystemd (): void {
  if (!hasSystemd()) {
    throw new UsageError('cannot manage services: this host does not run systemd',
      { hint: 'Use `lockkeeper run` to run a node without it, and `lockkeeper leave` to remove one' })
  }
  if (process.getuid?.() !== 0) {
    throw new UsageError('managing services requires root', { hint: 'Run this command with sudo' })
  }
}

/**
 * Runs a program and returns its trimmed output.
 * @throws LockkeeperError with the first line of stderr if the program fails
 */
export async function runSystemTool (program: string, ...args: readonly string[]): Promise<string> {
  const command = [program, ...args].join(' ')
  // A separate session shields the child from Ctrl-C and hangups, which could abort a rollback while etcd is stopped.
  const child = spawn(program, args, { detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
  const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')])
    .catch((cause: unknown) => { throw new LockkeeperError(`${command}: ${errorMessage(cause)}`, { cause }) })
  if (child.exitCode === 0) return stdout.trim()
  const [summary = ''] = stderr.trim().split('\n')
  throw new LockkeeperError(`${command}: ${summary || (child.signalCode ?? `exit status ${child.exitCode}`)}`)
}

/** Runs systemctl; see {@link runSystemTool}. */
export async function systemctl (...args: readonly string[]): Promise<string> {
  return runSystemTool('systemctl', ...args)
}

/**
 * Runs a systemctl command that stops or restarts a unit.
 *
 * systemd stops a unit only after those that are ordered after it. If this process belongs to one of those, as a
 * shutdown hook does, it would wait for a job that waits for it. So the job then runs at once, even if already queued.
 */
export async function runJob (...args: readonly string[]): Promise<void> {
  const mode = await isOwnServiceStopping() ? ['--job-mode=ignore-dependencies'] : []
  await systemctl(...args, ...mode)
}

async function isOwnServiceStopping (): Promise<boolean> {
  const cgroups = await readFile('/proc/self/cgroup', 'utf8')
  // In a container, the path may also name a service of the host. This systemd reports that as inactive.
  const services = cgroups.split(/[/\n]/).filter(name => name.endsWith('.service'))
  if (services.length === 0) return false
  const units = await readUnits(services, 'ActiveState')
  return units.some(unit => unit.ActiveState === 'deactivating')
}

/** Returns properties of a unit as systemd has loaded it. Multiple values are separated by newlines. */
export async function readProperties<Key extends string> (name: string, ...keys: Key[]): Promise<Record<Key, string>> {
  return parseProperties(await systemctl('show', `--property=${keys.join(',')}`, name), keys)
}

/** Like {@link readProperties}, for several units in one call. The results are in the order of `names`. */
export async function readUnits<Key extends string> (
  names: readonly string[], ...keys: Key[]
): Promise<Array<Record<Key, string>>> {
  const output = await systemctl('show', `--property=${keys.join(',')}`, ...names)
  return output.split('\n\n').map(unit => parseProperties(unit, keys))
}

function parseProperties<Key extends string> (output: string, keys: readonly Key[]): Record<Key, string> {
  return Object.fromEntries(keys.map(key => [key, listAssignments(output, key).join('\n')])) as Record<Key, string>
}

/** Returns a service's state. A service that does not exist is `stopped`. */
export async function readServiceState (name: string): Promise<ServiceState> {
  const unit = await readProperties(name, 'SubState', 'Job', 'InvocationID', 'MainPID', 'NeedDaemonReload')
  return {
    status: toServiceStatus(unit.SubState, unit.Job !== ''),
    invocationId: unit.InvocationID,
    pid: Number(unit.MainPID),
    needsReload: unit.NeedDaemonReload === 'yes'
  }
}

/** Interprets a unit's SubState property. */
export function toServiceStatus (subState: string, hasJob: boolean): ServiceStatus {
  if (subState.includes('auto-restart')) return 'restart-pending'
  if (subState === 'start') return 'starting'
  if (hasJob) return 'preparing'
  if (subState === 'running') return 'running'
  return subState === 'dead' || subState === 'failed' ? 'stopped' : 'preparing'
}

/** Returns the arguments or the `NAME=value` environment of a service's main process, or nothing if it has none. */
export async function readProcessInfo ({ pid }: ServiceState, file: 'cmdline' | 'environ'): Promise<string[]> {
  const content = await readFile(`/proc/${pid}/${file}`, 'utf8').catch(ignoreCodes('ENOENT', 'ESRCH'))
  return content?.split('\0') ?? []
}

/** Returns the last journal lines of one start of a service, including systemd's messages about it. */
export async function readJournal (
  name: string, invocationId: string, limit: number | 'all' = 200
): Promise<string[]> {
  // Any user can log with another unit's invocation ID, but cannot forge the unit or the PID.
  const fromService = [`_SYSTEMD_UNIT=${name}.service`, `_SYSTEMD_INVOCATION_ID=${invocationId}`]
  const fromSystemd = ['_PID=1', `INVOCATION_ID=${invocationId}`]
  const filter = [...fromService, '+', ...fromSystemd]
  // Best effort: a journalctl error must not mask the service failure that is being reported.
  const output = await runSystemTool('journalctl', ...filter, '--output=cat', '--quiet', `--lines=${limit}`)
    .catch(() => '')
  return output.split('\n').filter(line => line !== '')
}

/** Returns the reason a service exited: the fatal error from Lockkeeper or etcd, or else its last journal lines. */
export function findFailureMessage (lines: readonly string[]): string {
  const errorIndex = lines.findLastIndex(line => line.startsWith(ERROR_PREFIX))
  if (errorIndex === -1) return findFatalMessage(lines) ?? (lines.slice(-5).join('\n') || 'see `journalctl -xe`')
  // The error may span several lines. Skip the JSON log records and systemd's messages that follow it.
  const errorLines = lines.slice(errorIndex).filter(line => !/^(\{|\S+\.service: |Failed to start )/.test(line))
  return errorLines.join('\n').slice(ERROR_PREFIX.length)
}

export interface ServiceFailure {
  readonly message: string
  /** The main process of a later start, or 0. */
  readonly pid: number
}

/**
 * Returns why a service's last completed run in this boot failed, or undefined if it did not.
 * @throws if systemd or the journal is unavailable
 */
export async function readLastFailure (name: string): Promise<ServiceFailure | undefined> {
  const filter = ['_PID=1', `UNIT=${name}.service`, UNIT_SUCCEEDED, UNIT_FAILED]
  const entry = await runSystemTool('journalctl', ...filter, '--boot', '--lines=1', '--output=export', '--quiet')
  const [invocationId] = listAssignments(entry, 'INVOCATION_ID')
  if (invocationId === undefined || !entry.includes(UNIT_FAILED)) return undefined
  const [lines, { pid }] = await Promise.all([readJournal(name, invocationId), readServiceState(name)])
  return { message: findFatalMessage(lines) ?? findFailureMessage(lines), pid }
}
