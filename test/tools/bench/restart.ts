/** Measures how much longer an existing member takes to start with Lockkeeper than with etcd alone. */
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isListening } from '../../../src/member/etcd/urls.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { startEtcdFromEnvFile } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createJoinToken, runJoin, startServer, startVoter, temporaryDirectory } from '../../support/server.ts'
import { interleave, toSecondsRange, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark, BenchmarkOptions, Program, Range } from './benchmark.ts'

const POLL_INTERVAL_MS = 5
/** A start takes about a second, so it can be repeated more often than the other measurements. */
const STARTS_PER_RUN = 3

type RestartRow = Record<'peers' | 'program', string> & Record<'plainSeconds' | 'totalSeconds' | 'addedSeconds', Range>

interface StoppedMember {
  readonly peerUrl: string
  readonly envFile: string
  /** The options with which deploy/systemd/etcd.service runs `lockkeeper join`. */
  readonly joinArgs: readonly string[]
}

export const restart: Benchmark<RestartRow> = {
  title: 'Starting an existing member of three, until etcd listens for peers',
  columns: {
    peers: 'Peers',
    program: 'Program',
    plainSeconds: 'etcd alone (s)',
    totalSeconds: 'With Lockkeeper (s)',
    addedSeconds: 'Added (s)'
  },
  run: async options => withTeardown(async scope => {
    const server = await startServer(scope)
    const token = await createJoinToken(server)
    const peerDir = await temporaryDirectory(scope)
    await startVoter(scope, token, '--name=peer', `--data-dir=${peerDir}`)
    const member = await addStoppedMember(scope, token)

    const up = await measure(scope, member, 'up', options)
    // Like a host that is off, a suspended process lets every request time out.
    const etcdPids = await Promise.all([join(server.dataDir, 'member'), peerDir].map(readEtcdPid))
    const pids = [server.pid, ...etcdPids]
    for (const pid of pids) process.kill(pid, 'SIGSTOP')
    try {
      return [...up, ...await measure(scope, member, 'down', options)]
    } finally {
      for (const pid of pids) process.kill(pid, 'SIGCONT')
    }
  })
}

async function addStoppedMember (scope: Teardown, token: string): Promise<StoppedMember> {
  const dataDir = await temporaryDirectory(scope)
  const configDir = await temporaryDirectory(scope)
  const configFile = join(configDir, 'member.yaml')
  const tokenFile = join(configDir, 'token')
  const envFile = join(configDir, 'etcd.env')
  await writeFile(configFile, 'name: measured\n')
  await writeFile(tokenFile, token, { mode: 0o600 })
  const args = [`--config=${configFile}`, `--data-dir=${dataDir}`, `--token-file=${tokenFile}`]
  const joiner = await startVoter(scope, ...args)
  await joiner.stop()
  const { peerUrl } = (await readMemberFile(new MemberDir(dataDir)))!
  return { peerUrl, envFile, joinArgs: [...args, `--etcd-env-file=${envFile}`] }
}

async function measure (
  scope: Teardown, member: StoppedMember, peers: string, { runs, programs }: BenchmarkOptions
): Promise<RestartRow[]> {
  const measured = await interleave(runs * STARTS_PER_RUN, programs, async program => {
    const totalMs = await timeStart(scope, member, program)
    const plainMs = await timeStart(scope, member)
    return { totalMs, plainMs }
  })
  return measured.map(([{ name }, starts]) => ({
    peers,
    program: name,
    plainSeconds: toSecondsRange(starts.map(start => start.plainMs)),
    totalSeconds: toSecondsRange(starts.map(start => start.totalMs)),
    addedSeconds: toSecondsRange(starts.map(start => start.totalMs - start.plainMs))
  }))
}

/** Runs `lockkeeper join` and then etcd, as the unit does. Without a program, runs only etcd. */
async function timeStart (scope: Teardown, member: StoppedMember, program?: Program): Promise<number> {
  const startMs = performance.now()
  if (program !== undefined) {
    const { code, stderr } = await withProgram(program, async () => runJoin(...member.joinArgs))
    if (code !== 0) throw new Error(stderr)
  }
  const etcd = await startEtcdFromEnvFile(scope, member.envFile)
  while (!await isListening(member.peerUrl)) {
    if (etcd.exitCode !== null) throw new Error(`etcd exited with code ${etcd.exitCode} before it listened`)
    await sleep(POLL_INTERVAL_MS)
  }
  const elapsedMs = performance.now() - startMs
  etcd.kill('SIGKILL')
  await once(etcd, 'exit')
  return elapsedMs
}

async function readEtcdPid (dataDir: string): Promise<number> {
  return Number.parseInt(await readFile(join(dataDir, 'etcd.pid'), 'utf8'))
}
