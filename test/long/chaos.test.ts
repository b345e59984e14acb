/**
 * Real hosts join at the same time, through a balancer, while faults hit everything. Needs root, systemd and iproute2.
 * CHAOS_RUNS says how many runs, and CHAOS_SEED repeats a run's faults, though not their effects to the millisecond.
 */
import t from 'tap'
import { execFileSync, spawn } from 'node:child_process'
import { createHash, randomInt } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { readWalMetadata } from '../../src/etcd/storage/wal.ts'
import type { AdmissionStatus, MembershipStatus } from '../../src/api/schemas.ts'
import { decodeJoinToken } from '../../src/tokens/join-token.ts'
import { findTestEtcd } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { bootMachines } from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { until } from '../support/until.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const EXECUTABLE = join(ROOT, 'release', `lockkeeper-linux-${process.arch}`)
const RUNS = Number(process.env['CHAOS_RUNS'] ?? 3)
const FIRST_SEED = Number(process.env['CHAOS_SEED'] ?? randomInt(1e6))

/** Of each host. The programs take half of it. */
const DISK = '700M'
const LONGEST_PAUSE_MS = 10_000
const LONGEST_FAULT_MS = 15_000
/** Far more than the joins need once the faults are over, and a learner that is dead has to be removed meanwhile. */
const RECOVERY_MS = 300_000

interface Fault {
  readonly kind: keyof typeof FAULTS
  /** After the one before on the same host has ended. */
  readonly afterMs: number
  readonly forMs: number
  /** The other end of a link. */
  readonly other: Machine
}

const member = (signal: string): string => `pkill -${signal} -x etcd || pkill -${signal} -f '[l]ockkeeper join'`
const server = (signal: string): string => `pkill -${signal} -f '[l]ockkeeper serve'`

const THAW_ALL = 'kill -CONT -1'

/** Each resolves when the fault is over. */
const FAULTS = {
  async killMember (host: Machine) { await host.run(member('KILL')) },
  async killServer (host: Machine) { await host.run(server('KILL')) },
  async freezeMember (host: Machine, { forMs }: Fault) {
    await host.run(member('STOP'))
    await pause(forMs)
    await host.run(THAW_ALL)
  },
  async freezeServer (host: Machine, { forMs }: Fault) {
    await host.run(server('STOP'))
    await pause(forMs)
    await host.run(THAW_ALL)
  },
  async cutPower (host: Machine, { forMs }: Fault) {
    await host.cutPower()
    await pause(forMs)
    await host.boot()
  },
  /** It no longer hears the other host, which still hears it. */
  async goDeaf (host: Machine, { forMs, other }: Fault) {
    // The kernel asks its table of local addresses first, unless that rule comes later.
    await host.run('ip rule add pref 20 table local && ip rule delete pref 0')
    await host.mustRun(`ip rule add from ${other.address} pref 10 blackhole`)
    await pause(forMs)
    await host.mustRun('ip rule delete pref 10')
  },
  async fillDisk (host: Machine, { forMs }: Fault) {
    await host.run('cat /dev/zero > /fill')
    await pause(forMs)
    await host.mustRun('rm /fill')
  },
  async dieForGood (host: Machine) { await host.cutPower() }
}

interface Site {
  readonly servers: readonly Machine[]
  readonly joiners: readonly Machine[]
  readonly token: string
}

t.before(() => { execFileSync('npm', ['run', 'executable', process.arch], { cwd: ROOT, stdio: 'pipe' }) })

for (let seed = FIRST_SEED; seed < FIRST_SEED + RUNS; seed++) {
  t.test(`CHAOS_SEED=${seed}: after all faults there is one cluster, with everybody in it`, async t => {
    const random = randomFrom(seed)
    const site = await build(t, 2 + random(3))
    const { servers, joiners, token } = site
    const [first, second] = servers as [Machine, Machine]
    const hosts = [...servers, ...joiners]
    t.teardown(async () => { if (!t.passing()) await tellStates(seed, hosts) })

    const plan = makePlan(site, random)
    for (const [host, faults] of plan) {
      const words = faults.map(({ kind, afterMs, forMs, other }) => `after ${afterMs} ms ${kind}` +
        (kind === 'goDeaf' ? ` to ${other.name}` : '') + (/^(kill|die)/.test(kind) ? '' : ` for ${forMs} ms`))
      t.comment(`${servers.includes(host) ? 'server' : 'joiner'} ${host.name}: ${words.join(', ')}`)
    }
    const installing = joiners.map(async host => host.run(`./lockkeeper install member ${token}`))
    for (const host of joiners) {
      await until(`systemd runs the joiner on ${host.name}`, async () => host.mustRun('systemctl is-enabled etcd'))
    }
    await Promise.all([...plan].map(async ([host, faults]) => {
      for (const fault of faults) {
        await pause(fault.afterMs)
        await FAULTS[fault.kind](host, fault)
      }
    }))
    t.comment('the faults are over')

    const survivors = hosts.filter(host => plan.get(host)?.at(-1)?.kind !== 'dieForGood')
    await until('every survivor is a voter, and nobody else is pending', async () => {
      const report = await first.mustRun('sleep 1; lockkeeper status --json 2> /dev/null')
      const { members, stale, admission } = JSON.parse(report) as MembershipStatus & { admission: AdmissionStatus }
      const isIn = ({ address }: Machine): boolean => members.some(({ peerURLs, role, health }) =>
        peerURLs.includes(`https://${address}:2380`) && role === 'voter' && health === 'healthy')
      return !stale && survivors.every(isIn) && members.every(({ role }) => role === 'voter') &&
        admission.lock === null && admission.queue.length === 0
    }, RECOVERY_MS)
    await Promise.all(installing)
    for (const host of servers) {
      await until(`the server on ${host.name} is ready`, async () => host.mustRun('lockkeeper health'))
    }
    const written = (await first.mustRun('lockkeeper token create --format=bearer')).trim()
    t.match(await second.mustRun('lockkeeper token list'), written.split('.')[0], 'what one writes, another one reads')

    const clusters = (await Promise.all(hosts.map(async host => clustersOn(host)))).flat()
    t.same(clusters, clusters.map(() => clusters[0]), 'all data is from one cluster')
    const secrets = [...secretsIn(token), ...hosts.flatMap(secretsOn)]
    for (const host of hosts) {
      const journal = journalOf(host)
      t.match(journal, 'Lockkeeper', `${host.name} has a journal`)
      t.notOk(secrets.some(secret => journal.includes(secret)), `no secret is in the journal of ${host.name}`)
    }
  })
}

/** @returns a function that gives a whole number from 0 up to the one before its argument */
function randomFrom (seed: number): (below: number) => number {
  let count = 0
  return below => createHash('sha256').update(`${seed} ${count++}`).digest().readUInt32BE() % below
}

/** Three servers behind a balancer, each beside a voter, and hosts that can join. */
async function build (t: Teardown, joinerCount: number): Promise<Site> {
  const machines = await bootMachines(t, 4 + joinerCount, DISK)
  const [balancer, ...hosts] = machines as [Machine, ...Machine[]]
  for (const host of hosts) {
    await host.copy(EXECUTABLE, '/root/lockkeeper')
    await host.copy(await findTestEtcd(), '/usr/bin/etcd')
  }
  const [first, ...others] = hosts.slice(0, 3) as [Machine, Machine, Machine]
  const addresses = [first, ...others].map(({ address }) => address)
  const program = [process.execPath, '--import=tsx', 'test/support/balancer.ts', ...addresses]
  const balancing = spawn('setpriv', ['--pdeathsig=KILL', 'ip', 'netns', 'exec', balancer.namespace, ...program], {
    cwd: ROOT, stdio: 'inherit'
  })
  t.teardown(() => balancing.kill())

  // Shorter than many faults, so that joiners are given up, and come back.
  const install = `./lockkeeper install server --external-url=https://${balancer.address}:9443 --start-timeout=10s`
  await first.mustRun(install)
  const token = (await first.mustRun('lockkeeper token create')).trim()
  const withKeys = (await first.mustRun('lockkeeper token create --with-ca-keys')).trim()
  await Promise.all(others.map(async host => {
    await host.mustRun(`./lockkeeper install member ${withKeys}`)
    await host.mustRun(install)
  }))
  return { servers: [first, ...others], joiners: hosts.slice(3), token }
}

/** Hosts fail at the same time, and one host has one fault after the other. */
function makePlan ({ servers, joiners }: Site, random: (below: number) => number): Map<Machine, readonly Fault[]> {
  const hosts = [...servers, ...joiners]
  const kinds = (Object.keys(FAULTS) as Array<Fault['kind']>).filter(kind => kind !== 'dieForGood')
  const plan = new Map(hosts.map(host => {
    const possible = servers.includes(host) ? kinds : kinds.filter(kind => !kind.endsWith('Server'))
    const others = hosts.filter(other => other !== host)
    return [host, Array.from({ length: 1 + random(2) }, (): Fault => ({
      kind: possible[random(possible.length)] as Fault['kind'],
      afterMs: random(LONGEST_PAUSE_MS),
      forMs: random(LONGEST_FAULT_MS),
      other: others[random(others.length)] as Machine
    }))]
  }))
  const [victim] = joiners as [Machine]
  if (random(3) === 0) {
    plan.set(victim, [{ kind: 'dieForGood', afterMs: random(LONGEST_PAUSE_MS), forMs: Infinity, other: victim }])
  }
  return plan
}

function filesOn ({ diskDir: disk }: Machine, name: RegExp): string[] {
  const files = readdirSync(join(disk, 'var/lib'), { recursive: true, encoding: 'utf8' })
  return files.filter(file => name.test(file)).map(file => join(disk, 'var/lib', file))
}

/** @returns the ID of each cluster that etcd has data of, also of data that was moved aside */
async function clustersOn (host: Machine): Promise<string[]> {
  return await Promise.all(filesOn(host, /\/wal$/).map(async log => (await readWalMetadata(log)).clusterId))
}

/** The token, and the secret that is packed into it. */
function secretsIn (joinToken: string): string[] {
  const decoded = decodeJoinToken(joinToken)
  if (!decoded.ok) throw new Error(decoded.message)
  return [joinToken, decoded.token.bearer.split('.')[1] as string]
}

/** Members' secrets, and the lines of private keys. */
function secretsOn (host: Machine): string[] {
  const texts = filesOn(host, /\.key$|member\.json$/).map(file => readFileSync(file, 'utf8'))
  return texts.flatMap(text => [...text.matchAll(/^([\w+/=]{20,})$|"secret": "(.+)"/gm)])
    .map(([, line, secret]) => line ?? secret ?? '')
}

/** The host may be off. */
function journalOf ({ diskDir: disk }: Machine, ...args: readonly string[]): string {
  const from = `--directory=${join(disk, 'var/log/journal')}`
  return execFileSync('journalctl', [from, '--quiet', '--all', ...args], { encoding: 'utf8', maxBuffer: 1e9 })
}

/** Keeps the journals, which are gone otherwise, and prints how they end. */
async function tellStates (seed: number, hosts: readonly Machine[]): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), `chaos-${seed}-`))
  for (const host of hosts) {
    const { output } = await host.run('systemctl is-active lockkeeper etcd | xargs; lockkeeper status')
    const journal = journalOf(host, '--output=short-precise')
    writeFileSync(join(directory, host.name), journal)
    console.error(`\n${host.name}: ${output}\n${journal.trimEnd().split('\n').slice(-10).join('\n')}`)
  }
  console.error(`\nThe whole journals are in ${directory}`)
}
