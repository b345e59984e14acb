/** Kills the etcd that runs on a data directory, whichever process or service manager started it. */
import { readdir, readFile, readlink, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { hasErrorCode, ignoreNotFound } from '../../lib/errors.ts'

const DATABASE = '/member/snap/db'

/**
 * Sends SIGKILL to the current user's process that holds etcd's exclusive lock on the database, if there is one.
 * SIGTERM would let a leader serve for up to seven more seconds. etcd loses no acknowledged write when it is killed.
 */
export async function killDataDirHolder (etcdDir: string): Promise<void> {
  const database = await stat(join(etcdDir, DATABASE), { bigint: true }).catch(ignoreNotFound)
  if (database === undefined) return
  for (const pid of (await readdir('/proc')).filter(name => /^\d+$/.test(name))) {
    try {
      if ((await stat(`/proc/${pid}`)).uid !== process.geteuid?.()) continue
      for (const fd of await readdir(`/proc/${pid}/fd`)) {
        // The process may close other descriptors at any time.
        if (!(await readlink(`/proc/${pid}/fd/${fd}`).catch(ignoreNotFound) ?? '').endsWith(DATABASE)) continue
        const { dev, ino } = await stat(`/proc/${pid}/fd/${fd}`, { bigint: true })
        const isLocked = /^lock:.* FLOCK +ADVISORY +WRITE /m.test(await readFile(`/proc/${pid}/fdinfo/${fd}`, 'utf8'))
        if (isLocked && dev === database.dev && ino === database.ino) process.kill(Number(pid), 'SIGKILL')
      }
    } catch (error) {
      // The process has exited, or is not dumpable.
      if (!hasErrorCode(error, 'ENOENT', 'ESRCH', 'EACCES', 'EPERM')) throw error
    }
  }
}
