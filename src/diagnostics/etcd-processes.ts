/** Finds the etcd processes that `doctor` can trust. Any user can start a process named `etcd`, with any flags. */
import { open, readdir, readFile, readlink, stat } from 'node:fs/promises'
import { basename, join, resolve } from 'node:path'
import { parseFlags } from '../etcd/process/flags.ts'
import { withIdentity } from '../lib/privileges.ts'
import type { UserIdentity } from '../lib/privileges.ts'

/** The accounts that run etcd under our units, and under k0s and distribution packages. */
const ETCD_ACCOUNTS = ['lockkeeper', 'etcd']
const SETUID = 0o4000

export interface LocalEtcd {
  readonly pid: string
  readonly flags: ReadonlyMap<string, string>
  readonly environment: ReadonlyMap<string, string>
  /** Resolves in the process's own file system, which may be a container's. Valid only during the inspection. */
  readonly dataDir: string
}

/** Returns the users whose etcd processes are trusted: root, the current user and the etcd service accounts. */
export async function trustedUids (): Promise<number[]> {
  const passwd = await readFile('/etc/passwd', 'utf8').catch(() => '')
  const accounts = passwd.split('\n').map(line => line.split(':')).filter(([name = '']) => ETCD_ACCOUNTS.includes(name))
  return [0, process.geteuid?.() ?? 0, ...accounts.map(([, , uid]) => Number(uid))]
}

/**
 * Calls `inspect` for each etcd that one of `uids` runs, one at a time and with that user's file access.
 * @returns the PIDs of the processes named etcd that were skipped as untrusted or inaccessible
 */
export async function inspectEtcdProcesses (
  uids: readonly number[], inspect: (etcd: LocalEtcd) => Promise<void>, procDir = '/proc'
): Promise<string[]> {
  const skipped: string[] = []
  for (const pid of (await readdir(procDir).catch(() => [])).filter(name => /^\d+$/.test(name))) {
    // The descriptor pins the process: its PID may be reused by another user's after the check.
    const handle = await open(join(procDir, pid)).catch(() => undefined)
    if (handle === undefined) continue
    try {
      const directory = `/proc/self/fd/${handle.fd}`
      // Read `status` first: `cmdline` accesses the process's memory, so a hostile process can make that read hang.
      const status = await readFile(join(directory, 'status'), 'utf8')
      if (!/^Name:\tetcd$/m.test(status)) continue
      const identity = parseIdentity(status)
      // A setuid program runs as root with the name and arguments that its caller chose.
      if (!uids.includes(identity.uid) || ((await stat(join(directory, 'exe'))).mode & SETUID) !== 0) {
        skipped.push(pid)
        continue
      }
      const etcd = await readProcess(pid, directory)
      if (etcd !== undefined) await withIdentity(identity, async () => inspect(etcd))
    } catch (error) {
      const { code, path = '' } = error as NodeJS.ErrnoException
      // The process has exited, or `hidepid` hides even its name.
      if (code === 'ENOENT' || code === 'ESRCH' || basename(path) === 'status') continue
      if (code !== 'EACCES' && code !== 'EPERM') throw error
      skipped.push(pid)
    } finally {
      await handle.close()
    }
  }
  return skipped
}

/** Parses the real IDs from proc_pid_status(5). */
function parseIdentity (status: string): UserIdentity {
  const numbers = (field: string): number[] =>
    status.split('\n').find(line => line.startsWith(`${field}:`))?.match(/\d+/g)?.map(Number) ?? []
  return { uid: numbers('Uid')[0] ?? NaN, gid: numbers('Gid')[0] ?? NaN, groups: numbers('Groups') }
}

async function readProcess (pid: string, directory: string): Promise<LocalEtcd | undefined> {
  const strings = async (file: string): Promise<string[]> => (await readFile(join(directory, file), 'utf8')).split('\0')
  const [program = '', ...args] = await strings('cmdline')
  if (basename(program) !== 'etcd') return undefined
  const environment = new Map((await strings('environ')).filter(line => line.includes('=')).map(line => {
    const nameEnd = line.indexOf('=')
    return [line.slice(0, nameEnd), line.slice(nameEnd + 1)]
  }))
  const flags = parseFlags(args, environment)
  const cwd = await readlink(join(directory, 'cwd'))
  return { pid, flags, environment, dataDir: join(directory, 'root', resolve(cwd, flags.get('data-dir') ?? '')) }
}
