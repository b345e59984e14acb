/**
 * Checks what must hold after any history of operations.
 *
 * It starts every host that was off, forces a renewal of the members' certificates, and checks these promises:
 * - One cluster takes writes. A second one may serve only after `member unfence`, or a restore that cannot fence it.
 *   Then `doctor` fails on the one that the operator meant to keep.
 * - It has every acknowledged write, except those that a restore gave up.
 * - Current clients work. Retired certificates and revoked tokens do not.
 * - `doctor` exits with 0 exactly if all is well, and its advice repairs the cluster.
 * - A former member can rejoin, and a new host can join.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { formatEtcdctl, listKeys, listMembers, put } from './etcdctl.ts'
import { findDisagreement, parseDoctorReport } from './rules.ts'
import type { AuditedHost, AuditedSite, Expectations } from './site.ts'

/** How long a promise may stay broken. Hosts that have just booted need some time to find each other. */
const SETTLE_MS = 60_000
/** A server confirms some split brains with two checks, a minute apart. */
const SPLIT_BRAIN_MS = 150_000
const MAX_RETRY_MS = 15_000

interface Observation<Host> {
  /** The hosts that take writes, by cluster ID. */
  readonly serving: ReadonlyMap<string, readonly Host[]>
  /** Those of the cluster that the operator meant to keep. */
  readonly kept: readonly Host[]
  /** Whether that cluster is the only one, and all its members are voters that take writes. */
  readonly isWhole: boolean
}

/** Resolves with a description of what is wrong, if anything is. */
type Problem = Promise<string | undefined>

/** @throws Error that describes the first broken promise */
export async function audit<Host extends AuditedHost> (site: AuditedSite<Host>): Promise<void> {
  await site.startHosts()
  await settle(site, async observation => forceRenewals(site, observation))
  const { isWhole } = await settle(site, async observation => {
    // The last host is a spare, a former member, or the member that differs from the others.
    const hosts = new Set([...observation.kept.slice(0, 1), ...site.listHosts().slice(-1)])
    return await checkDoctor(site, observation, [...hosts]) ?? checkService(observation.kept, site.readExpectations())
  })
  if (!isWhole) await site.repair()
  await site.addHosts()
  await settle(site, async observation => {
    if (!observation.isWhole) return 'the cluster is not whole after the repair'
    const newest = observation.kept.slice(-1)
    return await checkDoctor(site, observation, newest) ?? checkService(newest, site.readExpectations())
  })
}

/** Repeats a check until it finds nothing wrong, and returns the observation that it has accepted. */
async function settle<Host extends AuditedHost> (
  site: AuditedSite<Host>, check: (observation: Observation<Host>) => Problem
): Promise<Observation<Host>> {
  const startMs = performance.now()
  for (let delayMs = 2_000; ; delayMs = Math.min(2 * delayMs, MAX_RETRY_MS)) {
    const isLastTry = performance.now() - startMs > SETTLE_MS
    const observation = await observe(site)
    const problem = await check(observation)
    if (problem === undefined) return observation
    const mayBeReported = observation.serving.size > 1 && performance.now() - startMs < SPLIT_BRAIN_MS
    if (isLastTry && !mayBeReported) throw new Error(problem)
    await sleep(delayMs)
  }
}

/** Has each member of the kept cluster replace its certificates, as it would months later. */
async function forceRenewals<Host extends AuditedHost> (site: AuditedSite<Host>, { kept }: Observation<Host>): Problem {
  const { clusterId } = site.readExpectations()
  const members = [...kept]
  // A full database takes no writes, but has members.
  for (const host of kept.length === 0 ? site.listHosts() : []) {
    if ((await listMembers(host))?.clusterId === clusterId) members.push(host)
  }
  if (members.length === 0) return `cluster ${clusterId} has no quorum, although all hosts are on`
  const problems = await Promise.all(members.map(async host => forceRenewal(site, host)))
  return problems.find(problem => problem !== undefined)
}

async function forceRenewal<Host extends AuditedHost> (site: AuditedSite<Host>, host: Host): Problem {
  const certificates = ['etcd.crt', 'server.crt'].map(name => `${host.memberDir}/pki/${name}`)
  await host.run(`truncate --size=0 ${certificates.join(' ')}`)
  const { output } = await site.lockkeeper(host, 'member sync')
  const { code } = await host.run(certificates.map(path => `test -s ${path}`).join(' && '))
  return code === 0 ? undefined : `${host.name} does not renew its certificates: ${output}`
}

async function observe<Host extends AuditedHost> (site: AuditedSite<Host>): Promise<Observation<Host>> {
  const hosts = site.listHosts()
  const clusterIds = await Promise.all(hosts.map(async host => put(host, '/audit')))
  const serving = new Map(clusterIds.filter(id => id !== undefined)
    .map(id => [id, hosts.filter((_, index) => clusterIds[index] === id)]))
  const kept = serving.get(site.readExpectations().clusterId) ?? []
  const list = kept[0] && await listMembers(kept[0])
  const allServe = list?.members.every(member => kept.some(({ address }) => address === member.address)) === true
  return { serving, kept, isWhole: serving.size === 1 && allServe }
}

async function checkDoctor<Host extends AuditedHost> (
  site: AuditedSite<Host>, { serving, kept, isWhole }: Observation<Host>, hosts: readonly Host[]
): Problem {
  const { clusterId: keptId, mayHaveRival } = site.readExpectations()
  const servingIds = [...serving.keys()].join(', ')
  if (serving.size > 0 && kept.length === 0) return `only cluster ${servingIds} takes writes`
  if (serving.size > 1 && !mayHaveRival) return `the clusters ${servingIds} take writes, although one was fenced`
  const reports = await Promise.all(hosts.map(async host => {
    const { code, output } = await site.lockkeeper(host, 'doctor --json')
    return parseDoctorReport(host.name, code, output)
  }))
  const names = new Map([...serving].map(([id, members]) => [id, new Set(members.map(({ name }) => name))]))
  const disagreement = findDisagreement({ reports, serving: names, isWhole, keptId })
  if (disagreement === undefined) return undefined
  const errors = reports.flatMap(({ host, findings }) =>
    findings.filter(({ severity }) => severity === 'error').map(({ message }) => `${host}: ${message}`))
  return [`\`doctor\` is wrong: ${disagreement}`, ...errors].join('\n')
}

async function checkService (hosts: readonly AuditedHost[], expectations: Expectations): Problem {
  const problems = await Promise.all(hosts.map(async (host, index) => {
    const peer = hosts[(index + 1) % hosts.length] ?? host
    return await checkKeys(host, expectations) ?? await checkPeer(host, peer) ?? checkAccess(host, expectations)
  }))
  return problems.find(problem => problem !== undefined)
}

async function checkKeys (host: AuditedHost, { keys }: Expectations): Problem {
  const stored = await listKeys(host)
  if (stored === undefined) return `${host.name} serves no reads`
  const lost = keys.filter(key => !stored.includes(key))
  return lost.length === 0 ? undefined : `${host.name} has lost ${lost.join(', ')}`
}

/** Members keep their connections after a renewal, so only a new connection shows that they still trust each other. */
async function checkPeer (host: AuditedHost, peer: AuditedHost): Problem {
  const pki = `${host.memberDir}/pki`
  const { code, output } = await host.run(`curl --http1.1 --no-progress-meter --fail --max-time 5 ` +
    `--cacert ${pki}/ca.crt --cert ${pki}/etcd.crt --key ${pki}/etcd.key https://${peer.address}:2380/version`)
  return code === 0 ? undefined : `${host.name} cannot connect to ${peer.name}: ${output}`
}

async function checkAccess (host: AuditedHost, expectations: Expectations): Problem {
  const { currentClients, retiredClients, revokedTokens } = expectations
  for (const client of currentClients) {
    const credentials = `--cacert=${client}/ca.crt --cert=${client}/client.crt --key=${client}/client.key`
    const { code, output } = await host.run(`${formatEtcdctl(host)} ${credentials} put /audit written`)
    if (code !== 0) return `${host.name} does not serve the client ${client}: ${output}`
  }
  for (const client of retiredClients) {
    // The holder of a retired key does not care who responds.
    const { code } = await host.run(`curl --silent --insecure --max-time 5 --cert ${client}/client.crt ` +
      `--key ${client}/client.key https://${host.address}:2379/version`)
    if (code === 0) return `${host.name} accepts the retired client ${client}`
  }
  for (const token of revokedTokens) {
    const { code } = await host.run('curl --silent --insecure --fail --max-time 5 ' +
      `--header 'Authorization: Bearer ${token}' https://${host.address}:9443/v1beta1/etcd/members`)
    if (code === 0) return `${host.name} accepts a revoked token`
  }
  return undefined
}
