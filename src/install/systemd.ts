/** Wrappers for systemctl and journalctl. */
import { execFile, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import { findFatalMessage } from '../etcd/process/spawn.ts'
import { ERROR_PREFIX, LockkeeperError, UsageError } from '../lib/errors.ts'

const execFileAsync = promisify(execFile)

/** Returns the path of a service's unit file in /etc, which overrides any unit from a distribution package. */
export function unitFilePath (name: string): string {
  return `/etc/systemd/system/${name}.service`
}

/**
 * Checks that this process can manage systemd services.
 * @throws UsageError if systemd is not running, or the user is not root
 */
export function requireSystemd (): void {
  if (!existsSync('/run/systemd/system')) {
    throw new UsageError('cannot manage services: this host does not run systemd. ' +
      'Configure your service manager to run `lockkeeper serve` or `lockkeeper join` instead')
  }
  if (process.getuid?.() !== 0) throw new UsageError('managing services requires root. Run this command with sudo')
}

/**
 * Runs systemctl and returns its trimmed output.
 * @throws LockkeeperError with the first line of stderr if systemctl fails
 */
export async function systemctl (...args: readonly string[]): Promise<string> {
  try {
    return (await execFileAsync('systemctl', args)).stdout.trim()
  } catch (cause) {
    const { stderr, message } = cause as Error & { readonly stderr?: string }
    throw new LockkeeperError(`systemctl ${args.join(' ')}: ${stderr?.trim().split('\n')[0] ?? message}`, { cause })
  }
}

/** Returns the text of a unit and all its drop-ins, or undefined if the unit does not exist. */
export async function readEffectiveUnit (name: string): Promise<string | undefined> {
  // `systemctl cat` has no distinct exit code for a missing unit, so treat any failure as "not found".
  return await systemctl('cat', name).catch(() => undefined)
}

/** Returns a unit property, as reported by `systemctl show`. */
export async function readUnitProperty (name: string, property: 'ActiveState' | 'LoadState'): Promise<string> {
  return await systemctl('show', `--property=${property}`, '--value', name)
}

/**
 * Returns the reason a service exited: the fatal error from Lockkeeper or etcd, or else the unit's last journal lines.
 * @param sinceMs the Unix time at which the service was started
 */
export async function readFailureMessage (name: string, sinceMs: number): Promise<string> {
  const lines = await readJournal(serviceOutputFilter(name), sinceMs)
  const errorIndex = lines.findLastIndex(line => line.startsWith(ERROR_PREFIX))
  if (errorIndex !== -1) return lines.slice(errorIndex).filter(isPlainText).join('\n').slice(ERROR_PREFIX.length)
  return findFatalMessage(lines) ?? (await readJournal(`--unit=${name}`, sinceMs)).slice(-3).join('\n')
}

async function readJournal (filter: string, sinceMs: number): Promise<string[]> {
  const args = [filter, `--since=@${Math.floor(sinceMs / 1_000)}`, '--output=cat', '--quiet', '--lines=200']
  // Best effort: a journalctl error must not mask the service failure that is being reported.
  const { stdout } = await execFileAsync('journalctl', args).catch(() => ({ stdout: '' }))
  return stdout.trimEnd().split('\n')
}

/** Streams a service's plain-text output to `onLine` while `action` runs. */
export async function followJournal<T> (
  name: string, onLine: (line: string) => void, action: () => Promise<T>
): Promise<T> {
  const args = [serviceOutputFilter(name), '--output=cat', '--quiet', '--lines=0', '--follow']
  const journalctl = spawn('journalctl', args, { stdio: ['ignore', 'pipe', 'ignore'] })
  // Best effort: without journalctl, only the progress output is lost.
  journalctl.on('error', () => undefined)
  createInterface({ input: journalctl.stdout }).on('line', line => { if (isPlainText(line)) onLine(line) })
  try {
    return await action()
  } finally {
    journalctl.kill()
  }
}

/** Distinguishes messages for the operator from the JSON log records of etcd and the server. */
function isPlainText (line: string): boolean {
  return line !== '' && !line.startsWith('{')
}

/** Returns a journal filter for a service's output. Unlike --unit, it excludes systemd's messages about the service. */
function serviceOutputFilter (name: string): string {
  return `_SYSTEMD_UNIT=${name}.service`
}
