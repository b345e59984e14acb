/** What is asked of systemd. */
import { execFile, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import { findFatalMessage } from '../etcd/process/spawn.ts'
import { UsageError } from '../lib/errors.ts'

const UNITS = '/etc/systemd/system'

/** @returns where an administrator's unit is */
export function unitFile (name: string): string {
  return `${UNITS}/${name}.service`
}

/** @throws UsageError where services cannot be changed */
export function requireSystemd (): void {
  if (!existsSync('/run/systemd/system')) {
    throw new UsageError('this host does not run systemd, so Lockkeeper cannot be a service of it. ' +
      'Have another service manager run `lockkeeper serve` or `lockkeeper join`')
  }
  if (process.getuid?.() !== 0) throw new UsageError('only root can change services: run this with sudo')
}

/** @throws Error with what it says */
export async function systemctl (...args: readonly string[]): Promise<string> {
  try {
    return (await promisify(execFile)('systemctl', args)).stdout.trim()
  } catch (error) {
    const { stderr, message } = error as Error & { readonly stderr?: string }
    throw new Error(`systemctl ${args.join(' ')}: ${stderr?.trim().split('\n')[0] ?? message}`)
  }
}

/** @returns the unit with its drop-ins, wherever they are; undefined when there is none */
export async function readUnit (name: string): Promise<string | undefined> {
  return await systemctl('cat', name).catch(() => undefined)
}

/** @returns one of the properties that `systemctl show` knows */
export async function show (name: string, property: 'ActiveState' | 'LoadState'): Promise<string> {
  return await systemctl('show', `--property=${property}`, '--value', name)
}

/**
 * @param sinceMs when it was started
 * @returns why a service has ended: in its own words, or else in systemd's
 */
export async function lastWords (name: string, sinceMs: number): Promise<string> {
  const since = `--since=@${Math.floor(sinceMs / 1_000)}`
  const read = async (...source: readonly string[]): Promise<string[]> => {
    const args = [...source, since, '--output=cat', '--quiet', '--lines=200']
    const { stdout } = await promisify(execFile)('journalctl', args).catch(() => ({ stdout: '' }))
    return stdout.trimEnd().split('\n')
  }
  const own = await read(ofService(name))
  const complaint = own.findLastIndex(line => line.startsWith('lockkeeper: '))
  if (complaint !== -1) return own.slice(complaint).filter(isForPeople).join('\n').replace('lockkeeper: ', '')
  return findFatalMessage(own) ?? (await read('--unit', name)).slice(-3).join('\n')
}

/** Passes on what a service says to people while `work` goes on. */
export async function listening<T> (name: string, tell: (line: string) => void, work: () => Promise<T>): Promise<T> {
  const args = [ofService(name), '--output=cat', '--quiet', '--lines=0', '--follow']
  const journal = spawn('journalctl', args, { stdio: ['ignore', 'pipe', 'ignore'] })
  // Without a journal there is less to read, and nothing else is lost.
  journal.on('error', () => undefined)
  createInterface({ input: journal.stdout }).on('line', line => { if (isForPeople(line)) tell(line) })
  try {
    return await work()
  } finally {
    journal.kill()
  }
}

/** etcd's log, and the server's, are JSON. */
function isForPeople (line: string): boolean {
  return line !== '' && !line.startsWith('{')
}

/** Without what systemd says about it. */
function ofService (name: string): string {
  return `_SYSTEMD_UNIT=${name}.service`
}
