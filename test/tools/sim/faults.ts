/** Injects process, host and network faults into a run. Faults in individual RPCs are in endpoint.ts. */
import type { Alarm, JoinRequest, Pause } from '../../../src/admission/rules/types.ts'
import { PAUSE_KEY } from '../../../src/admission/state/pause.ts'
import { awaitHealthyCluster, DefragError } from '../../../src/cluster/defrag/guard.ts'
import type { Run } from '../../../src/cluster/defrag/guard.ts'
import type { Defragmenter } from '../../../src/cluster/defrag/ports.ts'
import { KEY_PREFIX } from '../../../src/etcd/client/txn-codec.ts'
import { isStarted, ok } from '../../../src/lib/etcd.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import { urlHost } from '../../../src/lib/net.ts'
import type { InvariantChecker } from './checker.ts'
import type { Environment } from './endpoint.ts'
import { quorum } from './etcd.ts'
import type { Defect, EtcdNode } from './etcd.ts'
import type { DataLoss, SimulatedJoiner } from './joiner.ts'
import { maintain } from './operator.ts'
import type { MaintenancePlan } from './operator.ts'
import { restart } from './restart.ts'
import type { RestartPlan } from './restart.ts'
import type { SimulatedServer } from './server.ts'

const IMPOSTOR_HOLD_MS = 3_000
export const STANDBY_START_DELAY_MS = 6_000

/** A fault that is injected at a fixed time. */
export type TimedFault = { readonly atMs: number, readonly durationMs: number } & (
  | { readonly kind: 'crash-server' | 'stop-server' | 'freeze-server' | 'pause' | 'defrag', readonly server: string }
  | { readonly kind: 'old-server', readonly server: string }
  | { readonly kind: 'maintenance', readonly host: string } & MaintenancePlan
  | { readonly kind: 'restart', readonly host: string } & RestartPlan
  | { readonly kind: 'kill-etcd' | 'freeze-joiner' | 'remove-member' | 'impersonate', readonly host: string }
  | { readonly kind: 'destroy' | 'claim' | 'block-peer-port' | 'stall', readonly host: string }
  | { readonly kind: 'other-service' | 'old-version' | 'hidden-version', readonly host: string }
  | { readonly kind: 'add-voter' | 'add-standby' | 'add-unsafe-url', readonly host: string }
  | { readonly kind: 'report-data-loss', readonly host: string, readonly server: string }
  | { readonly kind: 'alarm', readonly alarm: Alarm }
  /** Isolates a host for `downMs` at a time, and reconnects it for `upMs` in between. */
  | { readonly kind: 'flap', readonly host: string, readonly downMs: number, readonly upMs: number }
  | { readonly kind: 'power-cycle', readonly host: string, readonly dataLoss: DataLoss }
  | { readonly kind: 'partition' | 'miss-reconnection', readonly from: string, readonly to: string }
)

/** A fault that targets the short window between a learner's start and its promotion. */
export interface PromotionFault {
  /** The learner's host. */
  readonly host: string
  /** The fault triggers once this many probes have reached the started learner. */
  readonly afterProbes: number
  /** The delay between the trigger and the fault. */
  readonly delayMs: number
  /** How long the learner is partitioned from its peers, or 0. The servers can still reach it. */
  readonly partitionMs: number
  /** How long all servers freeze, or 0. */
  readonly serverFreezeMs: number
  /** How long the learner's host is powered off, or 0. */
  readonly downtimeMs: number
  /** Whether powering off also destroys the learner's etcd data. */
  readonly losesData: boolean
  /** A defect that the learner has for `defectMs`. */
  readonly defect?: Defect
  readonly defectMs?: number
}

/** All components of a run. */
export interface Testbed extends Environment {
  readonly servers: readonly SimulatedServer[]
  readonly joiners: readonly SimulatedJoiner[]
  readonly checker: InvariantChecker
  /** The maintenances and restarts that are under way, with their hosts. */
  readonly openTurns: Map<MaintenancePlan | RestartPlan, string>
  /** Reports whether fault injection has stopped. */
  readonly isHealed: () => boolean
  readonly trace: (line: string) => void
}

/** Injects a timed fault now. The fault has no effect if shrinking removed its target from the scenario. */
export function injectTimedFault (testbed: Testbed, fault: TimedFault): void {
  const { etcd, servers, joiners, checker, trace } = testbed
  const { durationMs } = fault
  const server = servers.find(({ name }) => 'server' in fault && name === fault.server)
  const joiner = joiners.find(({ spec }) => 'host' in fault && spec.host === fault.host)
  trace(`fault: ${JSON.stringify(fault)}`)
  checker.suspendFifoCheck(durationMs)
  switch (fault.kind) {
    case 'crash-server': server?.crash(); return
    case 'stop-server': server?.stop(); return
    case 'freeze-server': server?.freeze(durationMs); return
    case 'freeze-joiner': joiner?.freeze(durationMs); return
    case 'kill-etcd': if (joiner !== undefined) etcd.terminate(joiner.node, 'Killed'); return
    case 'partition': injectPartition(testbed, [fault.from], fault.to, durationMs); return
    case 'miss-reconnection': etcd.missReconnection(fault.from, fault.to); return
    case 'power-cycle':
      joiner?.powerCycle(durationMs, canSurviveLoss(testbed, joiner.node) ? fault.dataLoss : 'none')
      return
    case 'flap': flap(testbed, fault); return
    case 'pause': if (server !== undefined) pause(testbed, server, durationMs); return
    case 'destroy': if (joiner !== undefined && canSurviveLoss(testbed, joiner.node)) joiner.destroy(); return
    case 'impersonate': if (joiner !== undefined) impersonate(testbed, joiner.node, durationMs); return
    case 'claim': if (joiner !== undefined) claimIdentity(testbed, joiner.node); return
    case 'report-data-loss':
      if (joiner !== undefined && server !== undefined) reportDataLoss(testbed, server, joiner.node, durationMs)
      return
    case 'block-peer-port': injectDefect(testbed, etcd.ensureNode(fault.host), 'blocked-peer-port', durationMs); return
    case 'other-service':
    case 'old-version':
    case 'hidden-version': injectDefect(testbed, etcd.ensureNode(fault.host), fault.kind, durationMs); return
    case 'stall': stall(testbed, etcd.ensureNode(fault.host), durationMs); return
    case 'alarm': raiseAlarm(testbed, fault.alarm, durationMs); return
    case 'defrag': if (server !== undefined) void defragment(testbed, server, durationMs); return
    case 'maintenance': if (joiner !== undefined) void maintain(testbed, joiner, fault); return
    case 'restart': if (joiner !== undefined) void restart(testbed, joiner, fault); return
    case 'old-server': if (server !== undefined) downgrade(testbed, server, durationMs); return
    case 'add-voter': addVoterManually(testbed, etcd.ensureNode(fault.host), durationMs); return
    case 'add-standby': addStandby(testbed, etcd.ensureNode(fault.host), durationMs); return
    case 'add-unsafe-url': addUnsafeUrl(testbed, etcd.ensureNode(fault.host), durationMs); return
    case 'remove-member': if (joiner !== undefined) removeAsOperator(testbed, joiner.node)
  }
}

/** Arms each promotion fault, so that it triggers at most once after its learner starts. */
export function armPromotionFaults (testbed: Testbed, faults: readonly PromotionFault[]): void {
  const { simulation, etcd, servers, isHealed } = testbed
  const armed = new Set(faults)
  etcd.onMemberStarted = node => {
    const fault = [...armed].find(({ host }) => host === node.host)
    if (fault === undefined || isHealed()) return
    const trigger = (): void => {
      simulation.after(fault.delayMs, () => { if (armed.delete(fault)) injectPromotionFault(testbed, fault, node) })
    }
    if (fault.afterProbes === 0) { trigger(); return }
    let remainingProbes = fault.afterProbes
    for (const server of servers) server.probeHooks.set(node.host, () => { if (--remainingProbes === 0) trigger() })
  }
}

function injectPromotionFault (testbed: Testbed, fault: PromotionFault, node: EtcdNode): void {
  const { etcd, servers, joiners, trace } = testbed
  if (!etcd.members.some(({ id, isLearner }) => id === node.id && isLearner)) return
  trace(`promotion fault: ${JSON.stringify(fault)}`)
  if (fault.serverFreezeMs > 0) for (const server of servers) server.freeze(fault.serverFreezeMs)
  const joiner = joiners.find(({ spec }) => spec.host === fault.host)
  if (fault.downtimeMs > 0) joiner?.powerCycle(fault.downtimeMs, fault.losesData ? 'etcd-data' : 'none')
  const peers = [...etcd.nodes.keys()].filter(host => host !== fault.host)
  if (fault.partitionMs > 0) injectPartition(testbed, peers, fault.host, fault.partitionMs)
  if (fault.defect !== undefined) injectDefect(testbed, node, fault.defect, fault.defectMs ?? 0)
}

function injectDefect ({ simulation: { nowMs } }: Environment, node: EtcdNode, kind: Defect, durationMs: number): void {
  node.defect = { kind, sinceMs: nowMs, untilMs: nowMs + durationMs }
}

function stall (environment: Environment, node: EtcdNode, durationMs: number): void {
  const { simulation, etcd } = environment
  injectDefect(environment, node, 'stall', durationMs)
  etcd.refresh()
  simulation.after(durationMs, () => { etcd.refresh() })
}

function raiseAlarm ({ simulation, etcd }: Environment, kind: Alarm, durationMs: number): void {
  etcd.alarm = { kind, sinceMs: simulation.nowMs }
  simulation.after(durationMs, () => { etcd.alarm = undefined })
}

/** Runs the guard of `lockkeeper defrag` in a server's process, and holds its lock. No member is actually blocked. */
async function defragment ({ checker }: Testbed, server: SimulatedServer, durationMs: number): Promise<void> {
  const { admission, deps, name: host } = server
  if (admission === undefined) return
  const inspect: Defragmenter['inspect'] = async () => ok({ revision: 0n, sizeBytes: 0, inUseBytes: 0, quotaBytes: 0 })
  const run: Run = {
    deps, views: admission.views, defragmenter: { inspect } as Defragmenter, host, compact: false, dryRun: false,
    timeoutMs: 8_000, signal: new AbortController().signal, onProgress: () => undefined
  }
  try {
    await awaitHealthyCluster(run)
    checker.onDefragment(server)
    await deps.clock.sleep(durationMs)
  } catch (error) {
    if (!(error instanceof DefragError)) throw error
  }
  await run.lock?.release()
}

/** Restarts a server under the number of a version without maintenance, and later under its own. */
function downgrade ({ simulation }: Testbed, server: SimulatedServer, durationMs: number): void {
  const restartAs = (version: string): void => {
    server.crash()
    server.version = version
    server.start()
  }
  restartAs('0.1.0')
  simulation.after(durationMs, () => { restartAs('') })
}

/** Runs `etcdctl member add` for a host that never starts. Later, the operator removes the member through a server. */
function addVoterManually (testbed: Testbed, { peerUrl }: EtcdNode, durationMs: number): void {
  const { etcd } = testbed
  etcd.handle(etcd.ensureNode('v1'), 'Cluster.MemberAdd', { peerURLs: [peerUrl] }, Infinity, () => undefined)
  removeLater(testbed, peerUrl, durationMs)
}

/** Adds a learner without Lockkeeper and starts it, as an operator does for a standby. Removes it later. */
function addStandby (testbed: Testbed, node: EtcdNode, durationMs: number): void {
  const { simulation, etcd, checker } = testbed
  const { host, peerUrl } = node
  checker.onExternalLearner(peerUrl)
  const request = { peerURLs: [peerUrl], isLearner: true }
  etcd.handle(etcd.ensureNode('v1'), 'Cluster.MemberAdd', request, Infinity, () => undefined)
  // The delay lets a server adopt the member while it is unstarted.
  simulation.after(STANDBY_START_DELAY_MS, () => {
    etcd.start(node, host, peerUrl, etcd.members.flatMap(({ peerUrls }) => peerUrls), () => undefined)
  })
  removeLater(testbed, peerUrl, durationMs)
}

/** Gives a member a second peer URL, as any etcd client can. Later, the operator corrects it. */
function addUnsafeUrl ({ simulation, etcd }: Testbed, { id, peerUrl }: EtcdNode, durationMs: number): void {
  etcd.updatePeerUrls(id, [peerUrl, `${peerUrl}?$(reboot)`])
  simulation.after(durationMs, () => { etcd.updatePeerUrls(id, [peerUrl]) })
}

function removeLater (testbed: Testbed, peerUrl: string, durationMs: number): void {
  const { simulation, random, etcd, servers, checker } = testbed
  const remove = (): void => {
    const member = etcd.members.find(({ peerUrls }) => peerUrls.includes(peerUrl))
    if (member === undefined) return
    checker.authorizeRemoval(member.id)
    const { process, admission } = random.pick(servers)
    process.deliver(() => { void admission?.removeMember(member.id, 'removed by an operator', 0) })
    simulation.after(2_000, remove)
  }
  simulation.after(durationMs, remove)
}

/** Sends one request, and reports a violation if the server responds with the victim's membership. */
function sendClaim ({ random, servers, checker }: Testbed, request: JoinRequest, victim: MemberId): void {
  const { name, process, admission } = random.pick(servers)
  process.deliver(() => {
    void admission?.gatekeeper.join(request, { holdMs: 0, signal: new AbortController().signal }).then(result => {
      if (result.kind !== 'member' || result.memberId !== victim) return
      checker.report('unique-membership', `${name} gave an existing membership to ${JSON.stringify(request)}`)
    })
  })
}

/** Requests a member's name, its peer URL or both without proof of ownership, and then unusable peer URLs. */
function claimIdentity (testbed: Testbed, { host, peerUrl }: EtcdNode): void {
  const victim = testbed.etcd.members.find(({ peerUrls }) => peerUrls.includes(peerUrl))
  if (victim === undefined) return
  const otherUrl = 'https://impostor.example:2380'
  const identities = [
    [host, peerUrl], [host, otherUrl], ['impostor', peerUrl], ['v1', peerUrl],
    [host, peerUrl.replace('https', 'http')], ['impostor', otherUrl.replace('https', 'http')],
    ['impostor', 'https://127.0.0.1:2380']
  ] as const
  for (const [node, url] of identities) {
    // The joiners' token is exhausted once one of them is a voter.
    for (const uses of [undefined, 1]) {
      const token = { id: 't', node: undefined, uses }
      sendClaim(testbed, { node, peerUrl: url, peerAddress: url, token, challenge: 'impostor' }, victim.id)
    }
  }
}

/** Reports a running member's data as lost, as a clone of its host with a token bound to the node would. */
function reportDataLoss (
  { etcd, checker }: Testbed, { process, admission }: SimulatedServer, { id, host, peerUrl }: EtcdNode, holdMs: number
): void {
  if (!etcd.members.some(member => member.id === id && isStarted(member))) return
  checker.onDataLossReport(id)
  const token = { id: 'bound', node: host, uses: undefined }
  const request = { node: host, peerUrl, peerAddress: peerUrl, dataLost: id, token }
  process.deliver(() => { void admission?.gatekeeper.join(request, { holdMs, signal: new AbortController().signal }) })
}

function injectPartition (
  { simulation, network, etcd }: Environment, sources: readonly string[], destination: string, durationMs: number
): void {
  for (const source of sources) network.partition(source, destination)
  etcd.refresh()
  simulation.after(durationMs, () => {
    for (const source of sources) network.heal(source, destination)
    etcd.refresh()
  })
}

function flap (testbed: Testbed, { host, downMs, upMs, durationMs }: TimedFault & { readonly kind: 'flap' }): void {
  for (let atMs = 0; atMs + downMs <= durationMs; atMs += downMs + upMs) {
    testbed.simulation.after(atMs, () => { injectPartition(testbed, ['*'], host, downMs) })
  }
}

/** Pauses admission, and later resumes it. Resuming is repeated until it succeeds, as an operator would do. */
function pause ({ simulation, etcd }: Testbed, server: SimulatedServer, durationMs: number): void {
  const setPause = (value: Pause | undefined): void => {
    server.process.deliver(() => { void server.admission?.setPause(value) })
  }
  const resume = (): void => {
    if (etcd.store.pairs.has(KEY_PREFIX + PAUSE_KEY)) setPause(undefined)
    simulation.after(2_000, resume)
  }
  setPause({ user: 'operator', reason: 'maintenance', since: '' })
  simulation.after(durationMs, resume)
}

/**
 * Repeatedly requests a voter's name and peer URL from another host. The checker is not told of these requests, so it
 * reports any removal that they cause.
 */
function impersonate (testbed: Testbed, { id, host, peerUrl }: EtcdNode, durationMs: number): void {
  const { simulation, random, network, etcd, servers } = testbed
  const sendRequest = (): void => {
    const { name, process, admission } = random.pick(servers)
    if (process.isFrozen || !etcd.voters.some(voter => voter.id === id)) return
    const evidence = random.pick([
      { challenge: 'impostor', secretHash: 'impostor' },
      // A partitioned voter must not be replaced, even by a client that shares its address through NAT.
      { sourceAddress: network.areConnected(name, host) ? 'impostor.example' : urlHost(peerUrl) }
    ])
    const request = { node: host, peerUrl, peerAddress: peerUrl, ...evidence }
    const { signal } = new AbortController()
    process.deliver(() => { void admission?.gatekeeper.join(request, { holdMs: IMPOSTOR_HOLD_MS, signal }) })
  }
  for (let atMs = 0; atMs + IMPOSTOR_HOLD_MS < durationMs; atMs += IMPOSTOR_HOLD_MS) simulation.after(atMs, sendRequest)
}

function removeAsOperator (testbed: Testbed, node: EtcdNode): void {
  const { etcd, servers, checker } = testbed
  const member = etcd.members.find(({ id }) => id === node.id)
  // The server must refuse to remove the only member.
  if (member === undefined || (etcd.members.length > 1 && !canSurviveLoss(testbed, node))) return
  checker.authorizeRemoval(member.id)
  const server = servers.find(({ isReady, process }) => isReady && !process.isFrozen)
  void server?.admission?.removeMember(member.id, 'removed by an operator', 8_000)
}

/**
 * Reports whether recovery is possible after the permanent loss of a node. A quorum of voters must keep their data, and
 * every server must keep at least one endpoint that is a member.
 */
function canSurviveLoss ({ etcd, servers, checker }: Testbed, lostNode: EtcdNode): boolean {
  const survivors = etcd.voters.filter(({ id }) => id !== lostNode.id && etcd.findNode(id)?.hasData === true)
  const remainsMember = (host: string): boolean => {
    const node = etcd.ensureNode(host)
    return node !== lostNode && node.id !== undefined && etcd.isMember(node) && !checker.isRemovalAuthorized(node.id)
  }
  return survivors.length >= quorum(etcd.voters.length) &&
    servers.every(({ options }) => options.endpoints.some(remainsMember))
}
