/** Polls every address at which the other hosts, or their cluster, may be. */
import type { PeerCertificate } from 'node:tls'
import { requestCertified } from '../../../api/client/http.ts'
import type { HttpResponse } from '../../../api/client/http.ts'
import { identifyResponder } from '../../../api/client/identify.ts'
import type { PeerName } from '../../../config/parse.ts'
import { resolveRecently } from '../../../lib/dns.ts'
import { errorMessage } from '../../../lib/errors.ts'
import { formatUrl, replaceHost, urlHost } from '../../../lib/net.ts'
import { checkHostName } from '../../../pki/tls.ts'
import { randomId } from './ids.ts'
import type { Sighting } from './rules.ts'
import { COMMON_NAME, decodeStatement, NONCE_HEADER } from './statement.ts'

const TIMEOUT_MS = 2_000
/** A name gains its addresses as the hosts boot. */
const DNS_MAX_AGE_MS = 1_000
const MAX_ADDRESSES_PER_NAME = 32
const MAX_RESPONSE_LENGTH = 16_384
/** OpenSSL's codes for a certificate that is from another CA, or is not valid now. */
const CERTIFICATE_ERROR = /^(UNABLE_TO_|SELF_SIGNED|DEPTH_ZERO|CERT_)/
const VALIDITY_ERRORS = ['CERT_NOT_YET_VALID', 'CERT_HAS_EXPIRED']

export interface Search {
  /** The base URLs of the API. Each stands for all addresses of its host. */
  readonly urls: readonly string[]
  /** The PEM certificate of the cluster CA. */
  readonly ca: string
  /** The hosts in the token's URLs. If set, a server is the group's only if its certificate has one of them. */
  readonly serverNames?: readonly string[] | undefined
}

/** Returns the URLs for `--peers`. All hosts have the same options, so their port defaults to this host's. */
export function listPeerUrls (peers: readonly PeerName[], listenPort: number): string[] {
  return peers.map(({ host, port = listenPort }) => formatUrl('https', host, port))
}

/**
 * Polls each address once. Never rejects.
 * @param processId that of this process, by which it recognizes its own statement
 */
export async function survey (search: Search, processId: string, signal: AbortSignal): Promise<Sighting[]> {
  const { urls, ca, serverNames } = search
  const sightings = await Promise.all([...new Set(urls)].map(async (url): Promise<Sighting[]> => {
    const name = urlHost(url)
    const resolved = await resolveRecently(name, DNS_MAX_AGE_MS)
    const addresses = [...new Set(resolved)].sort().slice(0, MAX_ADDRESSES_PER_NAME)
    if (addresses.length === 0) return [{ kind: 'silent', url, detail: 'the name is unknown, or DNS is slow' }]
    const prefix = new URL(url).pathname.replace(/\/$/, '')
    return Promise.all(addresses.map(async address => {
      return probe({ url: replaceHost(url, address) + prefix, name, ca, serverNames, processId }, signal)
    }))
  }))
  return sightings.flat()
}

interface Probe extends Omit<Search, 'urls'> {
  readonly url: string
  /** The name that has led to the address in `url`. */
  readonly name: string
  readonly processId: string
}

async function probe (target: Probe, signal: AbortSignal): Promise<Sighting> {
  const { url, name, ca } = target
  const nonce = randomId()
  const request = { headers: { [NONCE_HEADER]: nonce }, timeoutMs: TIMEOUT_MS, maxBodyLength: MAX_RESPONSE_LENGTH }
  try {
    // Each request adds a listener to its signal, and there may be many at once.
    const ownSignal = AbortSignal.any([signal])
    const response = await requestCertified(new URL(`${url}/livez`), ca, name, { ...request, signal: ownSignal })
    return classify(response, nonce, target)
  } catch (error) {
    const detail = (error as NodeJS.ErrnoException).code ?? errorMessage(error)
    if (!CERTIFICATE_ERROR.test(detail)) return { kind: 'silent', url, detail }
    return { kind: 'unverified', url, cause: VALIDITY_ERRORS.includes(detail) ? 'time' : 'ca', detail }
  }
}

function classify (response: HttpResponse, nonce: string, target: Probe): Sighting {
  const { url, ca, processId } = target
  if (identifyResponder(response) !== 'other') return classifyServer(response, target)
  const statement = decodeStatement(response.text, nonce, ca)
  if (statement?.processId === processId) return { kind: 'self', url }
  if (statement !== undefined) return { kind: 'host', url, statement, clockOffsetMs: measureClockOffsetMs(response) }
  const detail = `HTTP ${response.status} without a valid statement`
  // A company's CA may also have certified the load balancer itself.
  if (response.cert.subject?.CN !== COMMON_NAME) return { kind: 'silent', url, detail }
  return { kind: 'unverified', url, cause: 'ca', detail }
}

function classifyServer ({ cert }: HttpResponse, { url, serverNames }: Probe): Sighting {
  const isCertified = (name: string): boolean => checkHostName(name, cert as PeerCertificate) === undefined
  if (serverNames === undefined || serverNames.some(isCertified)) return { kind: 'server', url }
  return { kind: 'unverified', url, cause: 'name', detail: `its certificate lacks ${serverNames.join(' and ')}` }
}

/** Returns 0 if the response has no valid date. */
function measureClockOffsetMs ({ headers }: HttpResponse): number {
  const offsetMs = Date.parse(headers.date ?? '') - Date.now()
  return Number.isNaN(offsetMs) ? 0 : offsetMs
}
