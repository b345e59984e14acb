/** The scenario with Lockkeeper, which runs the same commands as an operator would. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { LockkeeperError } from '../src/lib/errors.ts'
import { findFreePort } from '../src/member/etcd/free-port.ts'
import type { EtcdExit } from '../src/member/etcd/spawn.ts'
import { readServerFile } from '../src/server/server-file.ts'
import type { DemoMember } from './member.ts'
import type { Sandbox } from './sandbox.ts'
import type { RunJoiner, Scenario } from './scenario.ts'

const POLL_INTERVAL_MS = 50

type Program = readonly [string, ...string[]]

/** @param program the command and leading arguments that run Lockkeeper */
export function withLockkeeper (program: Program): Scenario {
  return { timeoutMs: 60_000, startJoinApi: async (sandbox, seed) => startJoinApi(program, sandbox, seed) }
}

async function startJoinApi (program: Program, sandbox: Sandbox, seed: DemoMember): Promise<RunJoiner> {
  const { directory, etcdBinary, signal, run, supervise } = sandbox
  const runLockkeeper = async (processName: string, args: readonly string[]): Promise<EtcdExit> =>
    run(processName, [...program, ...args], 'SIGTERM')

  const dataDir = join(directory, 'server')
  const serverExit = runLockkeeper('server', [
    'serve',
    `--listen=127.0.0.1:${await findFreePort()}`,
    `--data-dir=${dataDir}`,
    `--etcd-endpoints=${seed.clientUrl}`
  ])
  supervise(serverExit.then(exit => { throw exitError('serve', exit) }))
  // The server writes its state file once it is listening.
  while (await readServerFile(dataDir) === undefined) await sleep(POLL_INTERVAL_MS, undefined, { signal })
  const tokenExit = await runLockkeeper('token', ['token', 'create', `--data-dir=${dataDir}`])
  if (tokenExit.code !== 0) throw exitError('token create', tokenExit)
  const tokenFile = join(directory, 'token')
  await writeFile(tokenFile, tokenExit.lastLines.join(''), { mode: 0o600 })

  return async ({ name, peerUrl, clientUrl }) => {
    const exit = await runLockkeeper(name, [
      'join',
      `--name=${name}`,
      `--peer-url=${peerUrl}`,
      `--data-dir=${join(directory, name)}`,
      `--token-file=${tokenFile}`,
      `--etcd-binary=${etcdBinary}`,
      '--',
      // Avoid etcd's default client port, which may be in use on this host.
      `--listen-client-urls=${clientUrl}`,
      `--advertise-client-urls=${clientUrl}`
    ])
    throw exitError('join', exit)
  }
}

function exitError (command: string, { lastLines }: EtcdExit): LockkeeperError {
  return new LockkeeperError(`\`lockkeeper ${command}\` exited unexpectedly: ${lastLines.at(-1) ?? ''}`)
}
