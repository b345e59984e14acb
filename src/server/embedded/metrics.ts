/** Exports the metrics of `lockkeeper serve` through an application's prom-client registry. */
import { Registry } from 'prom-client'
import type { Services } from '../../api/plugins/services.ts'
import { registerClientMetrics } from '../../api/status/client-certificates/metrics.ts'
import { readClientRecords } from '../../api/status/client-certificates/records.ts'
import { registerClusterMetrics, registerMetrics } from '../../api/status/metrics.ts'
import type { Metrics, MetricsRecorder } from '../../api/status/metrics.ts'
import { UsageError } from '../../lib/errors.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { Lifecycle } from '../context.ts'
import { registerClusterInfo } from '../shared-url-monitor.ts'
import type { ApplicationRegistry, EmbeddedOptions } from './options.ts'

interface MetricsExport {
  readonly recorder: MetricsRecorder
  /** Adds the gauges that describe the cluster. */
  readonly watch: (services: Services) => void
}

/**
 * What the registrations with one registry share, because it has each name only once. They add to the same counters,
 * and the oldest one provides the gauges.
 */
interface Shared {
  readonly target: ApplicationRegistry
  readonly endpoints: readonly string[]
  readonly metrics: Metrics
  /** The gauges of each open registration, oldest first. */
  readonly gauges: Set<Registry>
  /** The names that are in `target`. An OpenMetrics registry changes the `name` of a counter. */
  names: readonly string[]
}

const ignore = (): void => undefined
const NO_EXPORT: MetricsExport = {
  recorder: {
    recordJoinRequest: ignore, recordJoinStep: ignore, recordCertificate: ignore, recordExternalMember: ignore
  },
  watch: ignore
}
const sharedByTarget = new WeakMap<ApplicationRegistry, Shared>()

/**
 * Keeps the metrics in the registry of the option `metrics`, if any, until the registration closes.
 * @throws UsageError if that registry may describe another cluster
 */
export function exportMetrics (options: EmbeddedOptions, onClose: Lifecycle['onClose']): MetricsExport {
  if (options.metrics === undefined) return NO_EXPORT
  const shared = share(options.metrics, options.etcd.endpoints)
  const gauges = new Registry()
  shared.gauges.add(gauges)
  onClose(() => { release(shared, gauges) })
  return {
    recorder: shared.metrics,
    watch ({ admission: { views }, cluster }) {
      registerClusterMetrics(gauges, views)
      registerClientMetrics(gauges, async () => readClientRecords(cluster.store, PROBE_TIMEOUT_MS))
      registerClusterInfo(gauges, views, () => cluster.settings()['external-url'])
      publish(shared)
    }
  }
}

function share (target: ApplicationRegistry, endpoints: readonly string[]): Shared {
  const shared = sharedByTarget.get(target) ??
    { target, endpoints, metrics: registerMetrics(new Registry()), gauges: new Set(), names: [] }
  sharedByTarget.set(target, shared)
  if (shared.endpoints.some(url => endpoints.includes(url))) return shared
  throw new UsageError('cannot use the option metrics: its registry may describe another cluster', {
    evidence: [`It has the metrics of ${shared.endpoints.join(', ')}, which etcd.endpoints does not list`],
    hint: 'Give each cluster its own registry'
  })
}

function release (shared: Shared, gauges: Registry): void {
  shared.gauges.delete(gauges)
  publish(shared)
  if (shared.gauges.size > 0) return
  shared.metrics.close()
  sharedByTarget.delete(shared.target)
}

/** Replaces our metrics in the application's registry with those of the registrations that are open. */
function publish (shared: Shared): void {
  const { target, metrics, gauges: [oldest] } = shared
  for (const name of shared.names) target.removeSingleMetric(name)
  const current = oldest === undefined ? [] : [metrics.registry, oldest].flatMap(source => source.getMetricsAsArray())
  shared.names = current.map(({ name }) => name)
  for (const metric of current) target.registerMetric(metric)
}
