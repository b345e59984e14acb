/** The half with Lockkeeper: runs the same commands as a user would. */
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { EtcdExit } from '../etcd/process/spawn.ts'
import { findFreePort } from '../lib/free-port.ts'
import { SELF_COMMAND } from '../lib/program.ts'
import { readServerFile } from '../server/state-file.ts'
import type { Half } from './scenario.ts'

const LOOK_EVERY_MS = 50

export const withLockkeeper: Half = {
  patienceMs: 60_000,
  async openJoinApi ({ folder, signal, run, keepUp }, first) {
    const lockkeeper = async (name: string, ...args: readonly string[]): Promise<EtcdExit> =>
      run(name, [...SELF_COMMAND, ...args], 'SIGTERM')

    const dataDir = join(folder, 'server')
    const serving = lockkeeper(
      'serve',
      'serve',
      `--listen=127.0.0.1:${await findFreePort()}`,
      `--data-dir=${dataDir}`,
      `--etcd-endpoints=${first.clientUrl}`
    )
    keepUp(serving.then(hasEnded('serve')))
    while (await readServerFile(dataDir) === undefined) await pause(LOOK_EVERY_MS, undefined, { signal })
    const made = await lockkeeper('token', 'token', 'create', `--data-dir=${dataDir}`)
    if (made.code !== 0) return hasEnded('token create')(made)
    const token = made.lastLines.join('')

    return async ({ name, peerUrl, clientUrl }) => lockkeeper(
      name,
      'join',
      `--name=${name}`,
      `--peer-url=${peerUrl}`,
      `--data-dir=${join(folder, name)}`,
      token,
      '--',
      // By default this would be etcd's own port, which may be taken on this machine.
      `--listen-client-urls=${clientUrl}`,
      `--advertise-client-urls=${clientUrl}`
    ).then(hasEnded('join'))
  }
}

function hasEnded (command: string): (end: EtcdExit) => never {
  return ({ lastLines }) => { throw new Error(`lockkeeper ${command} has ended: ${lastLines.at(-1) ?? ''}`) }
}
