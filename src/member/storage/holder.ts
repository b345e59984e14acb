/** Finds the etcd that runs on a data directory, whichever process or service manager started it. */
import { readdir, readFile, readlink, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreExitedOrHidden, ignoreNotFound } from '../../lib/errors.ts'

const DATABASE = '/member/snap/db'
/** /proc reports times in units of USER_HZ, which is 100 on all supported architectures. */
const MS_PER_TICK = 10

/**
 * Sends SIGKILL to the etcd on a data directory, if there is one. SIGTERM would let a leader serve for up to seven more
 * seconds. etcd loses no acknowledged write when it is killed.
 */
export async function killDataDirHolder (etcdDir: string): Promise<void> {
  const pid = await findHolder(etcdDir)
  try {
    if (pid !== undefined) process.kill(Number(pid), 'SIGKILL')
  } catch (error) {
    ignoreExitedOrHidden(error)
  }
}

/** Returns for how long the etcd on a data directory has been running, or undefined if there is none. */
export async function readHolderUptimeMs (etcdDir: string): Promise<number | undefined> {
  const pid = await findHolder(etcdDir)
  const startMs = pid === undefined ? undefined : await readStartMs(pid).catch(ignoreExitedOrHidden)
  // This process serves as the reference, because some container runtimes virtualize /proc/uptime.
  return startMs === undefined ? undefined : await readStartMs('self') + process.uptime() * 1_000 - startMs
}

/** Returns the time from boot to the start of a process: field 22 in proc_pid_stat(5). Field 2 may contain spaces. */
async function readStartMs (pid: string): Promise<number> {
  const text = await readFile(`/proc/${pid}/stat`, 'utf8')
  return Number(text.slice(text.lastIndexOf(')') + 2).split(' ')[22 - 3]) * MS_PER_TICK
}

/** Returns the PID of the current user's process that holds etcd's exclusive lock on the database. */
async function findHolder (etcdDir: string): Promise<string | undefined> {
  const database = await stat(join(etcdDir, DATABASE), { bigint: true }).catch(ignoreNotFound)
  if (database === undefined) return undefined
  for (const pid of (await readdir('/proc')).filter(name => /^\d+$/.test(name))) {
    try {
      if ((await stat(`/proc/${pid}`)).uid !== process.geteuid?.()) continue
      for (const fd of await readdir(`/proc/${pid}/fd`)) {
        // The process may close other descriptors at any time.
        if (!(await readlink(`/proc/${pid}/fd/${fd}`).catch(ignoreNotFound) ?? '').endsWith(DATABASE)) continue
        const { dev, ino } = await stat(`/proc/${pid}/fd/${fd}`, { bigint: true })
        const isLocked = /^lock:.* FLOCK +ADVISORY +WRITE /m.test(await readFile(`/proc/${pid}/fdinfo/${fd}`, 'utf8'))
        if (isLocked && dev === database.dev && ino === database.ino) return pid
      }
    } catch (error) {
      ignoreExitedOrHidden(error)
    }
  }
  return undefined
}
