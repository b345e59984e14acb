/** The metrics for Prometheus. docs/metrics.md is made from their names and help texts. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { X509Certificate } from 'node:crypto'
import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from 'prom-client'
import type { ViewSource } from '../admission/responses.ts'
import { JOIN_STEPS } from '../admission/ports.ts'
import type { JoinStep } from '../admission/ports.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { ETCD_CALL_CHANNEL } from '../etcd/client/endpoint.ts'
import type { EtcdCall } from '../etcd/client/endpoint.ts'
import { reportMembers } from '../diagnostics/status-report.ts'

/** From an immediate answer to the longest time that a request is held. Seconds. */
const HELD = [0.01, 0.05, 0.25, 1, 2.5, 5, 8, 10, 30, 60]
/** From an empty database to one of some gigabytes. Seconds. */
const JOINING = [1, 2.5, 5, 7.5, 10, 20, 30, 60, 120, 300, 900, 3_600]
/** Up to the longest deadline of an etcd call. Seconds. */
const CALLING = [0.001, 0.005, 0.02, 0.1, 0.5, 2, 7]

const ROLES = ['voter', 'learner'] as const
const HEALTHS = ['healthy', 'reachable', 'unreachable', 'unstarted'] as const
const ALARMS = ['NOSPACE', 'CORRUPT'] as const

export interface Metrics {
  readonly contentType: string
  /** All metrics in Prometheus's text format. */
  render: () => Promise<string>
  /** Counts a step of a join that this server attends. */
  recordJoinStep: (step: JoinStep, tookMs?: number) => void
  /** Counts an answered join request. */
  recordJoinRequest: (reason: string, heldMs: number) => void
  /** Notes the validity of a certificate that is now in use. */
  recordCertificate: (name: string, pem: string | Buffer | undefined) => void
  /** Sets where the state of the cluster is read from. */
  setViewSource: (views: ViewSource) => void
  close: () => void
}

export function createMetrics (): Metrics {
  const registry = new Registry()
  // Node measures these with a timer that wakes the process a hundred times a second. The lag at a scrape is enough.
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: 60_000 })
  for (const of of ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']) {
    registry.removeSingleMetric(`nodejs_eventloop_lag_${of}_seconds`)
  }
  const joins = countJoins([registry])
  const stopTiming = timeEtcdCalls([registry])
  const certificate = dateCertificates([registry])
  const watch = showCluster([registry])
  return {
    contentType: registry.contentType,
    render: async () => registry.metrics(),
    ...joins,
    recordCertificate: certificate,
    setViewSource: watch,
    close () {
      stopTiming()
      registry.clear()
    }
  }
}

function countJoins (registers: Registry[]): Pick<Metrics, 'recordJoinRequest' | 'recordJoinStep'> {
  const requests = new Histogram({
    name: 'lockkeeper_join_request_duration_seconds',
    help: 'How long join requests were held, by answer (`admitted`, or the reason)',
    labelNames: ['reason'],
    buckets: HELD,
    registers
  })
  const steps = new Counter({
    name: 'lockkeeper_join_steps_total',
    help: `Steps of the joins that this server handles: ${Object.keys(JOIN_STEPS).join(', ')}`,
    labelNames: ['step'],
    registers
  })
  for (const step of Object.keys(JOIN_STEPS)) steps.inc({ step }, 0)
  const joins = new Histogram({
    name: 'lockkeeper_join_duration_seconds',
    help: 'Time from the request that was let in until the member is a voter',
    buckets: JOINING,
    registers
  })
  return {
    recordJoinRequest: (reason, heldMs) => { requests.observe({ reason }, heldMs / 1_000) },
    recordJoinStep (step, tookMs) {
      steps.inc({ step })
      if (tookMs !== undefined) joins.observe(tookMs / 1_000)
    }
  }
}

/** @returns a function that ends it */
function timeEtcdCalls (registers: Registry[]): () => void {
  const calls = new Histogram({
    name: 'lockkeeper_etcd_call_duration_seconds',
    help: 'Duration of calls to etcd, by method and outcome (`ok`, or the kind of failure)',
    labelNames: ['method', 'outcome'],
    buckets: CALLING,
    registers
  })
  const onCall = (message: unknown): void => {
    const { method, outcome, durationMs: ms } = message as EtcdCall
    calls.observe({ method, outcome }, ms / 1_000)
  }
  subscribe(ETCD_CALL_CHANNEL, onCall)
  return () => { unsubscribe(ETCD_CALL_CHANNEL, onCall) }
}

function dateCertificates (registers: Registry[]): Metrics['recordCertificate'] {
  const expiry = new Gauge({
    name: 'lockkeeper_certificate_expiry_timestamp_seconds',
    help: 'When the certificates in use expire',
    labelNames: ['certificate'],
    registers
  })
  const start = new Gauge({
    name: 'lockkeeper_certificate_start_timestamp_seconds',
    help: 'When the certificates in use became valid',
    labelNames: ['certificate'],
    registers
  })
  return (certificate, pem) => {
    if (pem === undefined) return
    const { validFrom, validTo } = new X509Certificate(pem)
    start.set({ certificate }, Date.parse(validFrom) / 1_000)
    expiry.set({ certificate }, Date.parse(validTo) / 1_000)
  }
}

/** Gauges of the latest view, read at each scrape. What is unknown is left out: an old number would mislead. */
function showCluster (registers: Registry[]): Metrics['setViewSource'] {
  let views: ViewSource | undefined
  new Gauge({
    name: 'lockkeeper_ready',
    help: '1 while this server reaches an etcd with a quorum',
    registers,
    collect () { this.set(views !== undefined && views.outage() === undefined ? 1 : 0) }
  })
  const gauge = (name: string, help: string, read: (view: ClusterView) => number): void => {
    new Gauge({
      name,
      help,
      registers,
      collect () {
        const view = views?.latest()
        if (view === undefined) this.remove()
        else this.set(read(view))
      }
    })
  }
  gauge('lockkeeper_failure_tolerance', 'How many more voters may fail; negative without a quorum',
    view => reportMembers(view).failureTolerance)
  gauge('lockkeeper_queue_length', 'Number of waiting joiners', ({ queue: line }) => line.length)
  gauge('lockkeeper_join_lock_acquired_timestamp_seconds', 'When the current join began; 0 while nobody is joining',
    ({ lock: slot }) => slot === undefined ? 0 : Date.parse(slot.value.since) / 1_000 || 0)
  gauge('lockkeeper_paused', '1 while admission is paused', ({ pause }) => pause === undefined ? 0 : 1)
  new Gauge({
    name: 'lockkeeper_members',
    help: 'Members of the cluster by role and health',
    labelNames: ['role', 'health'],
    registers,
    collect () {
      this.reset()
      const view = views?.latest()
      if (view === undefined) return
      for (const role of ROLES) for (const health of HEALTHS) this.set({ role, health }, 0)
      for (const { role, health } of reportMembers(view).members) this.inc({ role, health })
    }
  })
  new Gauge({
    name: 'lockkeeper_etcd_alarm',
    help: '1 while etcd has raised this alarm',
    labelNames: ['alarm'],
    registers,
    collect () {
      this.reset()
      const view = views?.latest()
      if (view === undefined) return
      for (const alarm of ALARMS) this.set({ alarm }, view.alarms.includes(alarm) ? 1 : 0)
    }
  })
  return source => { views = source }
}
