/** Finds other clusters behind this cluster's external URL. A joiner could enter any of them. */
import type { ViewSource } from '../../admission/responses.ts'
import { dial } from '../../lib/dial.ts'
import { resolveHost } from '../../lib/dns.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { replaceHost, urlHost } from '../../lib/net.ts'
import { identifyApi } from '../client/identify.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'

const MAX_ADDRESSES = 32
/** A load balancer has few addresses, and may lead to another server on each connection. */
const MIN_CONNECTIONS = 4

/** A server that has quorum, at one address of the external URL. */
interface Sighting {
  readonly address: string
  /** In hexadecimal. */
  readonly clusterId: string
  /** False if this cluster's CA does not verify its certificate. */
  readonly isVerified: boolean
}

/** Has neither field if no Lockkeeper server is at the address, as when it refuses connections. */
interface AddressResult {
  readonly sighting?: Sighting
  readonly gap?: string
}

/** Another cluster behind the external URL. */
interface Namesake {
  readonly clusterId: string
  readonly addresses: readonly string[]
  readonly isVerified: boolean
}

interface SharedUrlSurvey {
  readonly namesakes: readonly Namesake[]
  /** Says for each address that may hide another cluster why that is unknown. */
  readonly gaps: readonly string[]
}

interface SharedUrlQuery {
  readonly url: string
  /** The PEM CA that verifies this cluster's servers. */
  readonly ca: string
  /** This cluster's ID, in hexadecimal. */
  readonly clusterId: string
  /** Gives up sooner on a host that is gone. A busy host still accepts a connection at once. */
  readonly connectTimeoutMs?: number | undefined
}

/** Returns the hexadecimal ID of a server's cluster, unless etcd has failed to confirm its quorum. */
export function readServingId (views: Pick<ViewSource, 'latest' | 'outage'>): string | undefined {
  const view = views.outage() === undefined ? views.latest() : undefined
  return view && hexId(memberId(view.clusterId))
}

/** Asks each address of the URL's name for its cluster ID. A silent address is no evidence. Never rejects. */
export async function surveySharedUrl (
  query: SharedUrlQuery, timeoutMs: number, resolve = resolveHost
): Promise<SharedUrlSurvey> {
  const host = urlHost(query.url)
  const addresses = [...new Set(await resolve(host))].slice(0, MAX_ADDRESSES)
  if (addresses.length === 0) return { namesakes: [], gaps: [`${host} was not resolved`] }
  const connectionsEach = Math.ceil(MIN_CONNECTIONS / addresses.length)
  const results = (await Promise.all(addresses.map(async (address): Promise<AddressResult[]> => {
    if (await isUnreachable(query, address)) return [{ gap: `${address} could not be reached` }]
    return Promise.all(Array.from({ length: connectionsEach }, async () => probeAddress(query, address, timeoutMs)))
  }))).flat()
  return {
    namesakes: listNamesakes(query.clusterId, results.flatMap(({ sighting }) => sighting ?? [])),
    gaps: [...new Set(results.flatMap(({ gap }) => gap ?? []))]
  }
}

async function isUnreachable ({ url, connectTimeoutMs }: SharedUrlQuery, address: string): Promise<boolean> {
  return connectTimeoutMs !== undefined && (await dial(replaceHost(url, address), connectTimeoutMs)).port === 'unknown'
}

async function probeAddress ({ url, ca }: SharedUrlQuery, address: string, timeoutMs: number): Promise<AddressResult> {
  const verified = await identifyApi(url, ca, timeoutMs, address)
  // A cluster that was created on its own has other CAs.
  const api = !verified.ok && verified.hasResponded ? await identifyApi(url, undefined, timeoutMs, address) : verified
  if (!api.ok) return api.hasTimedOut === true ? { gap: `${address} gave ${api.message}` } : {}
  if (api.clusterId !== undefined) return { sighting: { address, clusterId: api.clusterId, isVerified: verified.ok } }
  return api.responder === 'lockkeeper' ? { gap: `the server at ${address} cannot confirm its cluster` } : {}
}

/** Groups the sightings of other clusters by their ID, in a stable order. */
function listNamesakes (ownId: string, sightings: readonly Sighting[]): Namesake[] {
  const otherIds = new Set(sightings.map(({ clusterId }) => clusterId).filter(clusterId => clusterId !== ownId))
  return [...otherIds].sort().map(clusterId => {
    const matching = sightings.filter(sighting => sighting.clusterId === clusterId)
    const addresses = [...new Set(matching.map(({ address }) => address))].sort()
    return { clusterId, addresses, isVerified: matching.some(({ isVerified }) => isVerified) }
  })
}

/** Reports another cluster behind the external URL. */
export function diagnoseNamesake ({ url, clusterId: ownId }: SharedUrlQuery, other: Namesake): Finding {
  const trust = other.isVerified ? 'It has the same CA.' : 'This cluster\'s CA does not verify it.'
  return createFinding('ClustersShareUrl',
    `The external URL ${url} leads to another cluster: ${other.clusterId}, at ${other.addresses.join(', ')}. ` +
    `${trust} This cluster is ${ownId}.`)
}
