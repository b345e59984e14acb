/** Prometheus metrics. The table in docs/reference.md is generated from their names and help strings. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from 'prom-client'
import { JOIN_STEPS } from '../../admission/ports.ts'
import type { JoinStep } from '../../admission/ports.ts'
import type { ViewSource } from '../../admission/responses.ts'
import { countWaiting } from '../../admission/rules/queue-order.ts'
import { displayName, isInMaintenance, lacksQuorum } from '../../admission/rules/quorum.ts'
import { ALARMS, HEALTH_STATES } from '../../admission/rules/types.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { ETCD_CALL_CHANNEL } from '../../etcd/client/endpoint.ts'
import type { EtcdCall } from '../../etcd/client/endpoint.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import { lifetimeMs, readValidity } from '../../pki/validity.ts'
import { reportMembers } from './report.ts'

/** Covers the maximum hold time of a request. */
const REQUEST_BUCKETS_SECONDS = [0.01, 0.05, 0.25, 1, 2.5, 5, 8, 10, 30, 60]
/** Covers databases of up to several gigabytes. */
const JOIN_BUCKETS_SECONDS = [1, 2.5, 5, 7.5, 10, 20, 30, 60, 120, 300, 900, 3_600]
/** Covers the longest deadline of an etcd call. */
const ETCD_CALL_BUCKETS_SECONDS = [0.001, 0.005, 0.02, 0.1, 0.5, 2, 7]

const ROLES = ['voter', 'learner'] as const

type GaugeFiller = (metric: Gauge, view: ClusterView) => void

interface MemberGauge {
  readonly name: string
  readonly help: string
  /** A member has no sample if its value is unknown or unlimited. */
  readonly read: (member: ObservedMember) => number | undefined
}

const MEMBER_GAUGES: readonly MemberGauge[] = [
  {
    name: 'lockkeeper_member_db_size_bytes',
    help: 'Size of each member\'s database, which counts toward its quota',
    read: ({ status }) => status?.dbSizeBytes
  },
  {
    name: 'lockkeeper_member_db_size_in_use_bytes',
    help: 'The part of that size that a defragmentation would keep',
    read: ({ status }) => status?.dbSizeInUseBytes
  },
  {
    name: 'lockkeeper_member_db_quota_bytes',
    help: 'Quota of each member that has one',
    read: ({ status }) => status?.quotaBytes
  },
  {
    name: 'lockkeeper_member_certificate_expiry_timestamp_seconds',
    help: 'Expiry time of the peer certificate of each reachable member',
    read: ({ certificate }) => certificate && certificate.notAfterMs / 1_000
  },
  {
    name: 'lockkeeper_member_certificate_lifetime_seconds',
    help: 'Total lifetime of the peer certificate of each reachable member',
    read: ({ certificate }) => certificate && lifetimeMs(certificate) / 1_000
  }
]

export interface MetricsRecorder {
  /** Records a finished join request. `outcome` is `admitted`, `disconnected` or a reason code. */
  recordJoinRequest: (outcome: string, durationMs: number) => void
  /** Counts a step of a join that this server handles. `durationMs` is the total duration of a completed join. */
  recordJoinStep: (step: JoinStep, durationMs?: number) => void
  /** Records the validity period of a certificate in use. */
  recordCertificate: (name: string, pem: string | Buffer | undefined) => void
  /** Counts a member that was added without admission. */
  recordExternalMember: () => void
}

export interface Metrics extends MetricsRecorder {
  /** Plugins register their own metrics here. */
  readonly registry: Registry
  close: () => void
}

/** Creates a registry with the Node.js, join, etcd and certificate metrics. */
export function createMetrics (): Metrics {
  const registry = new Registry()
  // Event loop statistics need a timer that wakes the process 100 times per second. Slow the timer down and drop the
  // statistics, since the lag measured at scrape time is sufficient.
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: 60_000 })
  for (const statistic of ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']) {
    registry.removeSingleMetric(`nodejs_eventloop_lag_${statistic}_seconds`)
  }
  return registerMetrics(registry)
}

/** Adds the join, etcd and certificate metrics to a registry, which `close` clears. */
export function registerMetrics (registry: Registry): Metrics {
  const registers = [registry]
  const stopTiming = registerEtcdCallMetrics(registers)
  return {
    registry,
    ...registerJoinMetrics(registers),
    recordExternalMember: registerExternalMemberMetric(registers),
    recordCertificate: registerCertificateMetrics(registers),
    close () {
      stopTiming()
      registry.clear()
    }
  }
}

function registerJoinMetrics (registers: Registry[]): Pick<Metrics, 'recordJoinRequest' | 'recordJoinStep'> {
  const requests = new Histogram({
    name: 'lockkeeper_join_request_duration_seconds',
    help: 'Duration of join requests, by outcome (`admitted`, `disconnected` or a reason code)',
    labelNames: ['outcome'],
    buckets: REQUEST_BUCKETS_SECONDS,
    registers
  })
  const steps = new Counter({
    name: 'lockkeeper_join_steps_total',
    help: `Number of join steps handled by this server: ${Object.keys(JOIN_STEPS).join(', ')}`,
    labelNames: ['step'],
    registers
  })
  for (const step of Object.keys(JOIN_STEPS)) steps.inc({ step }, 0)
  const joinDuration = new Histogram({
    name: 'lockkeeper_join_duration_seconds',
    help: 'Time from a successful join request to promotion',
    buckets: JOIN_BUCKETS_SECONDS,
    registers
  })
  return {
    recordJoinRequest: (outcome, durationMs) => { requests.observe({ outcome }, durationMs / 1_000) },
    recordJoinStep (step, durationMs) {
      steps.inc({ step })
      if (durationMs !== undefined) joinDuration.observe(durationMs / 1_000)
    }
  }
}

function registerExternalMemberMetric (registers: Registry[]): Metrics['recordExternalMember'] {
  const externalMembers = new Counter({
    name: 'lockkeeper_members_added_externally_total',
    help: 'Number of members added without admission; every server counts each one, so aggregate with `max`',
    registers
  })
  return () => { externalMembers.inc() }
}

/** Starts timing etcd calls, and returns a function that stops the timing. */
function registerEtcdCallMetrics (registers: Registry[]): () => void {
  const calls = new Histogram({
    name: 'lockkeeper_etcd_call_duration_seconds',
    help: 'Duration of calls to etcd, by method and outcome (`ok`, or the kind of failure)',
    labelNames: ['method', 'outcome'],
    buckets: ETCD_CALL_BUCKETS_SECONDS,
    registers
  })
  const onCall = (message: unknown): void => {
    const { method, outcome, durationMs } = message as EtcdCall
    calls.observe({ method, outcome }, durationMs / 1_000)
  }
  subscribe(ETCD_CALL_CHANNEL, onCall)
  return () => { unsubscribe(ETCD_CALL_CHANNEL, onCall) }
}

function registerCertificateMetrics (registers: Registry[]): Metrics['recordCertificate'] {
  const expiry = new Gauge({
    name: 'lockkeeper_certificate_expiry_timestamp_seconds',
    help: 'Expiry time of each certificate that this server uses',
    labelNames: ['certificate'],
    registers
  })
  const lifetime = new Gauge({
    name: 'lockkeeper_certificate_lifetime_seconds',
    help: 'Total lifetime of each certificate that this server uses',
    labelNames: ['certificate'],
    registers
  })
  return (certificate, pem) => {
    if (pem === undefined) return
    const validity = readValidity(pem)
    expiry.set({ certificate }, validity.notAfterMs / 1_000)
    lifetime.set({ certificate }, lifetimeMs(validity) / 1_000)
  }
}

/** Registers gauges that read the latest view on each scrape. Without a view, their values are omitted. */
export function registerClusterMetrics (registry: Registry, views: Pick<ViewSource, 'latest' | 'outage'>): void {
  const registers = [registry]
  new Gauge({
    name: 'lockkeeper_ready',
    help: '1 if etcd confirms its quorum to this server in time, otherwise 0',
    registers,
    collect () { this.set(views.outage() === undefined ? 1 : 0) }
  })
  function register (name: string, help: string, labelNames: readonly string[], fill: GaugeFiller): void {
    new Gauge({
      name,
      help,
      labelNames,
      registers,
      collect () {
        // Resetting a gauge without labels would set it to 0.
        if (labelNames.length === 0) this.remove()
        else this.reset()
        const view = views.latest()
        if (view !== undefined) fill(this, view)
      }
    })
  }
  const gauge = (name: string, help: string, read: (view: ClusterView) => number): void => {
    register(name, help, [], (metric, view) => { metric.set(read(view)) })
  }
  gauge('lockkeeper_failure_tolerance',
    'Number of voters that can fail without loss of quorum; negative if too few are ready and out of maintenance',
    view => reportMembers(view).failureTolerance)
  gauge('lockkeeper_no_quorum',
    '1 if too many voters are down or report no leader, otherwise 0; a timeout does not count',
    view => lacksQuorum(view) ? 1 : 0)
  gauge('lockkeeper_queue_length', 'Number of waiting joiners', countWaiting)
  gauge('lockkeeper_join_lock_acquired_timestamp_seconds', 'Time the join lock was acquired, or 0 if it is free',
    ({ lock }) => toUnixSeconds(lock?.value.since))
  gauge('lockkeeper_paused', '1 if admission is paused, otherwise 0', ({ pause }) => pause === undefined ? 0 : 1)
  register('lockkeeper_members', 'Number of members, by role and health', ['role', 'health'], (metric, view) => {
    for (const role of ROLES) for (const health of HEALTH_STATES) metric.set({ role, health }, 0)
    for (const { role, health } of reportMembers(view).members) metric.inc({ role, health })
  })
  register('lockkeeper_etcd_alarm', '1 if the etcd alarm is active, otherwise 0', ['alarm'], (metric, view) => {
    for (const alarm of ALARMS) metric.set({ alarm }, view.alarms.includes(alarm) ? 1 : 0)
  })
  register('lockkeeper_members_in_maintenance', 'The part of `lockkeeper_members` that is in maintenance or restarting',
    ['role', 'health'], (metric, view) => {
      for (const { role, health, maintenance } of reportMembers(view).members) {
        if (maintenance !== undefined) metric.set({ role, health }, 1)
      }
    })
  register('lockkeeper_maintenance_start_timestamp_seconds', 'Time an operator began the current maintenance, if any',
    ['member', 'user', 'reason'], fillFromMaintenance)
  register('lockkeeper_server_info', 'Always 1, for each running server and its version of Lockkeeper',
    ['address', 'host', 'version'], (metric, { replicas }) => {
      for (const { address, host = '', version } of replicas) metric.set({ address, host, version }, 1)
    })
  for (const { name, help, read } of MEMBER_GAUGES) register(name, help, ['member'], fillFromMembers(read))
}

function fillFromMaintenance (metric: Gauge, view: ClusterView): void {
  const member = view.members.find(candidate => isInMaintenance(view, candidate))
  if (member === undefined || view.maintenance === undefined || view.maintenance.isRestart === true) return
  const { user, reason, since } = view.maintenance
  metric.set({ member: displayName(view, member), user, reason }, toUnixSeconds(since))
}

function fillFromMembers (read: MemberGauge['read']): GaugeFiller {
  return (metric, view) => {
    for (const member of view.members) {
      const value = read(member)
      if (value !== undefined && value !== Infinity) metric.set({ member: displayName(view, member) }, value)
    }
  }
}

/** Converts an RFC 3339 timestamp to the value of a gauge, which is 0 if the timestamp is missing or malformed. */
export function toUnixSeconds (timestamp: string | undefined): number {
  return (parseTimestamp(timestamp) ?? 0) / 1_000
}
