/**
 * Joins several machines concurrently through a load balancer while injecting random faults on every server and joiner.
 * Requires root, systemd and iproute2.
 *
 * CHAOS_RUNS sets the number of runs. CHAOS_SEED reproduces a run's fault schedule, but not its exact timing.
 */
import { execFileSync, spawn } from 'node:child_process'
import { createHash, randomInt } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { readWalMetadata } from '../../src/member/etcd/wal.ts'
import { decodeJoinToken } from '../../src/tokens/join-token.ts'
import type { Teardown } from '../support/etcd.ts'
import { buildExecutable, REPO_ROOT } from '../support/executable.ts'
import { bootMachines, copyBinaries, readMachineStatus } from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { until } from '../support/until.ts'

const RUNS = Number(process.env['CHAOS_RUNS'] ?? 3)
const FIRST_SEED = Number(process.env['CHAOS_SEED'] ?? randomInt(1e6))

/** The disk size of each host. The binaries fill about half of it. */
const DISK_SIZE = '700M'
const MAX_DELAY_MS = 10_000
const MAX_DURATION_MS = 15_000
/** Ample time to evict a dead learner and complete all joins after the last fault. */
const RECOVERY_TIMEOUT_MS = 300_000

interface Fault {
  readonly kind: keyof typeof FAULTS
  /** The delay after the end of the previous fault on the same host. */
  readonly delayMs: number
  readonly durationMs: number
  /** The host whose packets `dropInbound` discards. */
  readonly peer: Machine
}

const signalMemberCommand = (signal: string): string =>
  `pkill -${signal} -x etcd || pkill -${signal} -f '[l]ockkeeper join'`
const signalServerCommand = (signal: string): string => `pkill -${signal} -f '[l]ockkeeper serve'`

const THAW_ALL_COMMAND = 'kill -CONT -1'

/** Each function injects a fault and resolves when the fault ends. */
const FAULTS = {
  async killMember (host: Machine) { await host.run(signalMemberCommand('KILL')) },
  async killServer (host: Machine) { await host.run(signalServerCommand('KILL')) },
  async freezeMember (host: Machine, { durationMs }: Fault) {
    await host.run(signalMemberCommand('STOP'))
    await sleep(durationMs)
    await host.run(THAW_ALL_COMMAND)
  },
  async freezeServer (host: Machine, { durationMs }: Fault) {
    await host.run(signalServerCommand('STOP'))
    await sleep(durationMs)
    await host.run(THAW_ALL_COMMAND)
  },
  async cutPower (host: Machine, { durationMs }: Fault) {
    await host.cutPower()
    await sleep(durationMs)
    await host.boot()
  },
  /** An asymmetric partition: the host drops packets from `peer` but can still send to it. */
  async dropInbound (host: Machine, { durationMs, peer }: Fault) {
    // The rule for the local table has priority 0 and would match first, so move it after the blackhole rule.
    await host.run('ip rule add pref 20 table local && ip rule delete pref 0')
    await host.mustRun(`ip rule add from ${peer.address} pref 10 blackhole`)
    await sleep(durationMs)
    await host.mustRun('ip rule delete pref 10')
  },
  async fillDisk (host: Machine, { durationMs }: Fault) {
    await host.run('cat /dev/zero > /fill')
    await sleep(durationMs)
    await host.mustRun('rm /fill')
  },
  async failPermanently (host: Machine) { await host.cutPower() }
}

interface Testbed {
  readonly servers: readonly Machine[]
  readonly joiners: readonly Machine[]
  /** A token that grants the CA keys, and one that does not. Joiners alternate between them. */
  readonly tokens: readonly [string, string]
}

t.before(buildExecutable)

for (let seed = FIRST_SEED; seed < FIRST_SEED + RUNS; seed++) {
  t.test(`CHAOS_SEED=${seed}: all surviving hosts converge on a single cluster`, async t => {
    const random = createRandom(seed)
    const testbed = await createTestbed(t, 2 + random(3))
    const { servers, joiners, tokens } = testbed
    const [first, second] = servers as [Machine, Machine]
    const hosts = [...servers, ...joiners]
    t.teardown(async () => { if (!t.passing()) await dumpDiagnostics(seed, hosts) })

    const plan = planFaults(testbed, random)
    for (const [host, faults] of plan) {
      t.comment(`${servers.includes(host) ? 'server' : 'joiner'} ${host.name}: ${faults.map(formatFault).join(', ')}`)
    }
    const install = async (host: Machine): ReturnType<Machine['run']> =>
      host.run(`./lockkeeper install member ${tokens[joiners.indexOf(host) % 2 === 0 ? 0 : 1]}`)
    const installs = new Map(joiners.map(host => [host, install(host)]))
    for (const host of joiners) {
      await until(`etcd.service is enabled on ${host.name}`, async () => host.mustRun('systemctl is-enabled etcd'))
    }
    await Promise.all([...plan].map(async ([host, faults]) => {
      for (const fault of faults) {
        await sleep(fault.delayMs)
        await FAULTS[fault.kind](host, fault)
      }
    }))
    t.comment('fault injection finished')

    const survivors = hosts.filter(host => plan.get(host)?.at(-1)?.kind !== 'failPermanently')
    // A fault may have made the installer roll back, or may have killed it. In both cases a rerun must succeed.
    const reinstalls = Promise.all([...installs].map(async ([host, firstRun]) => {
      const { code, output } = await firstRun
      if (code === 0 || !survivors.includes(host)) return
      t.comment(`rerunning the installer on ${host.name} after: ${output}`)
      t.match(await install(host), { code: 0 })
    }))
    await until('every survivor is a voter and no member is pending', async () => {
      await sleep(1_000)
      const { members, stale, admission } = await readMachineStatus(first)
      const isHealthyVoter = ({ address }: Machine): boolean => members.some(({ peerURLs, role, health }) =>
        peerURLs.includes(`https://${address}:2380`) && role === 'voter' && health === 'healthy')
      return !stale && survivors.every(isHealthyVoter) && members.every(({ role }) => role === 'voter') &&
        admission.lock === null && admission.queue.length === 0
    }, RECOVERY_TIMEOUT_MS)
    await reinstalls
    for (const host of servers) {
      await until(`the server on ${host.name} is ready`, async () => host.mustRun('lockkeeper health'))
    }
    const [tokenId] = (await first.mustRun('lockkeeper token create --format=bearer')).trim().split('.')
    t.match(await second.mustRun('lockkeeper token list'), tokenId, 'a write on one server is visible on another')

    const clusterIds = (await Promise.all(hosts.map(async host => readClusterIds(host)))).flat()
    t.same(clusterIds, clusterIds.map(() => clusterIds[0]), 'all data directories have the same cluster ID')
    const secrets = [...tokens.flatMap(extractTokenSecrets), ...hosts.flatMap(readHostSecrets)]
    for (const host of hosts) {
      const journal = readJournal(host)
      t.match(journal, 'Lockkeeper', `${host.name} has a journal`)
      t.notOk(secrets.some(secret => journal.includes(secret)), `the journal of ${host.name} contains no secrets`)
    }
  })
}

/** Returns a seeded generator of integers in the range [0, limit). */
function createRandom (seed: number): (limit: number) => number {
  let count = 0
  return limit => createHash('sha256').update(`${seed} ${count++}`).digest().readUInt32BE() % limit
}

/** Boots a load balancer, three hosts that each run a server and a voter, and `joinerCount` hosts that will join. */
async function createTestbed (t: Teardown, joinerCount: number): Promise<Testbed> {
  const machines = await bootMachines(t, 4 + joinerCount, DISK_SIZE)
  const [balancer, ...hosts] = machines as [Machine, ...Machine[]]
  for (const host of hosts) await copyBinaries(host)
  const servers = hosts.slice(0, 3) as [Machine, Machine, Machine]
  const [first, ...rest] = servers
  const addresses = servers.map(({ address }) => address)
  const program = [process.execPath, '--import=tsx', 'test/support/balancer.ts', ...addresses]
  const child = spawn('setpriv', ['--pdeathsig=KILL', 'ip', 'netns', 'exec', balancer.namespace, ...program], {
    cwd: REPO_ROOT, stdio: 'inherit'
  })
  t.teardown(() => child.kill())

  // Many faults outlast this start timeout, so some joiners are evicted and must rejoin.
  await first.mustRun(
    `./lockkeeper install member --init --external-url=https://${balancer.address}:9443 --start-timeout=10s`)
  const token = (await first.mustRun('lockkeeper token create')).trim()
  await Promise.all(rest.map(async host => host.mustRun(`./lockkeeper install member ${token}`)))
  const keylessToken = (await first.mustRun('lockkeeper token create --no-ca-keys')).trim()
  return { servers, joiners: hosts.slice(3), tokens: [token, keylessToken] }
}

/** Plans the faults for each host. Faults run sequentially on one host and concurrently across hosts. */
function planFaults ({ servers, joiners }: Testbed, random: (limit: number) => number): Map<Machine, readonly Fault[]> {
  const hosts = [...servers, ...joiners]
  const kinds = (Object.keys(FAULTS) as Array<Fault['kind']>).filter(kind => kind !== 'failPermanently')
  const plan = new Map(hosts.map(host => {
    const applicableKinds = servers.includes(host) ? kinds : kinds.filter(kind => !kind.endsWith('Server'))
    const peers = hosts.filter(peer => peer !== host)
    return [host, Array.from({ length: 1 + random(2) }, (): Fault => ({
      kind: applicableKinds[random(applicableKinds.length)] as Fault['kind'],
      delayMs: random(MAX_DELAY_MS),
      durationMs: random(MAX_DURATION_MS),
      peer: peers[random(peers.length)] as Machine
    }))]
  }))
  const [victim] = joiners as [Machine]
  if (random(3) === 0) {
    plan.set(victim, [{ kind: 'failPermanently', delayMs: random(MAX_DELAY_MS), durationMs: Infinity, peer: victim }])
  }
  return plan
}

function formatFault ({ kind, delayMs, durationMs, peer }: Fault): string {
  const source = kind === 'dropInbound' ? ` from ${peer.name}` : ''
  const duration = kind.startsWith('kill') || kind === 'failPermanently' ? '' : ` for ${durationMs} ms`
  return `after ${delayMs} ms ${kind}${source}${duration}`
}

/** Returns the paths under the host's /var/lib that match `pattern`. */
function findFiles ({ diskDir }: Machine, pattern: RegExp): string[] {
  const files = readdirSync(join(diskDir, 'var/lib'), { recursive: true, encoding: 'utf8' })
  return files.filter(file => pattern.test(file)).map(file => join(diskDir, 'var/lib', file))
}

/** Returns the cluster ID of every etcd data directory on the host, including those that were moved aside. */
async function readClusterIds (host: Machine): Promise<string[]> {
  return await Promise.all(findFiles(host, /\/wal$/).map(async walDir => (await readWalMetadata(walDir)).clusterId))
}

/** Returns the join token and the bearer secret encoded in it. */
function extractTokenSecrets (joinToken: string): string[] {
  const decoded = decodeJoinToken(joinToken)
  if (!decoded.ok) throw new Error(decoded.message)
  return [joinToken, decoded.token.bearer.split('.')[1] as string]
}

/** Returns the host's member secrets and the individual lines of its private keys. */
function readHostSecrets (host: Machine): string[] {
  const contents = findFiles(host, /\.key$|member\.json$/).map(file => readFileSync(file, 'utf8'))
  return contents.flatMap(text => [...text.matchAll(/^([\w+/=]{20,})$|"secret": "(.+)"/gm)])
    .map(([, line, secret]) => line ?? secret ?? '')
}

/** Reads the systemd journal from disk, which works even if the host is powered off. */
function readJournal ({ diskDir }: Machine, ...args: readonly string[]): string {
  const source = `--directory=${join(diskDir, 'var/log/journal')}`
  return execFileSync('journalctl', [source, '--quiet', '--all', ...args], { encoding: 'utf8', maxBuffer: 1e9 })
}

/** Saves the journals before teardown deletes them, and prints each host's status and last journal lines. */
async function dumpDiagnostics (seed: number, hosts: readonly Machine[]): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), `chaos-${seed}-`))
  for (const host of hosts) {
    const { output } = await host.run('systemctl is-active lockkeeper etcd | xargs; lockkeeper status')
    const journal = readJournal(host, '--output=short-precise')
    writeFileSync(join(directory, host.name), journal)
    console.error(`\n${host.name}: ${output}\n${journal.trimEnd().split('\n').slice(-10).join('\n')}`)
  }
  console.error(`\nFull journals saved to ${directory}`)
}
