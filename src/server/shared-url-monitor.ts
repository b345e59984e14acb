/** Exports this cluster's ID, and watches for other clusters behind its external URL. */
import { Gauge } from 'prom-client'
import type { Registry } from 'prom-client'
import type { ViewSource } from '../admission/responses.ts'
import { diagnoseNamesake, readServingId, surveySharedUrl } from '../api/status/shared-url.ts'
import { systemClock } from '../lib/clock.ts'
import { repeatEvery } from '../lib/poll.ts'
import type { StartupContext } from './context.ts'

/** Keeps the handshakes away from the start, when joiners are waiting. */
const FIRST_DELAY_MS = 10_000
const INTERVAL_MS = 30_000
const TIMEOUT_MS = 4_000

type Views = Pick<ViewSource, 'latest' | 'outage'>

/**
 * Checks the external URL until the server shuts down.
 * @param ca the PEM CA that verifies this cluster's servers
 */
export async function monitorSharedUrl (
  context: Pick<StartupContext, 'settings' | 'metrics' | 'logger' | 'shutdownSignal'>, views: Views, ca: string,
  clock = systemClock
): Promise<void> {
  const { settings, metrics, logger, shutdownSignal: signal } = context
  const getExternalUrl = (): string | undefined => settings()['external-url']
  const gauge = registerSharedUrlMetrics(metrics.registry, views, getExternalUrl)
  let reportedIds: readonly string[] = []
  await clock.sleep(FIRST_DELAY_MS, signal)
  await repeatEvery(INTERVAL_MS, signal, async () => {
    const url = getExternalUrl()
    const clusterId = readServingId(views)
    if (url === undefined || clusterId === undefined) {
      gauge.set(0)
      return
    }
    const query = { url, ca, clusterId }
    const { namesakes } = await surveySharedUrl(query, TIMEOUT_MS)
    gauge.set(namesakes.length)
    for (const namesake of namesakes.filter(other => !reportedIds.includes(other.clusterId))) {
      const { message, remediation } = diagnoseNamesake(query, namesake)
      logger.error({ event: 'clusters-share-url' }, `${message} ${remediation}`)
    }
    reportedIds = namesakes.map(other => other.clusterId)
  }, clock)
}

/** Registers the cluster's ID, and the gauge of other clusters, which it returns. */
export function registerSharedUrlMetrics (
  registry: Registry, views: Views, getExternalUrl: () => string | undefined
): Gauge {
  registerClusterInfo(registry, views, getExternalUrl)
  return new Gauge({
    name: 'lockkeeper_external_url_other_clusters',
    help: 'Number of other clusters that responded at the external URL in the last check, which runs every 30 s',
    registers: [registry]
  })
}

/** Registers the cluster's ID, by which an alert finds two clusters with one external URL. */
export function registerClusterInfo (registry: Registry, views: Views, getExternalUrl: () => string | undefined): void {
  new Gauge({
    name: 'lockkeeper_cluster_info',
    help: '1, with the `cluster_id` and the `external_url` as labels, while etcd confirms its quorum to this server',
    labelNames: ['cluster_id', 'external_url'],
    registers: [registry],
    collect () {
      this.reset()
      const clusterId = readServingId(views)
      if (clusterId !== undefined) this.labels(clusterId, getExternalUrl() ?? '').set(1)
    }
  })
}
