/** Polls every address at which the other hosts, or their cluster, may be. */
import { requestCertified } from '../../api/http.ts'
import type { HttpResponse } from '../../api/http.ts'
import { identifyResponder } from '../../api/identify.ts'
import type { PeerName } from '../../config/parse.ts'
import { resolveRecently } from '../../lib/dns.ts'
import { errorMessage } from '../../lib/errors.ts'
import { formatUrl, replaceHost, urlHost } from '../../lib/net.ts'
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

export interface Search {
  /** The base URLs of the API. Each stands for all addresses of its host. */
  readonly urls: readonly string[]
  /** The PEM certificate of the cluster CA. */
  readonly ca: string
}

/** Returns the URLs for `--peers`. All hosts have the same options, so their port defaults to this host's. */
export function listPeerUrls (peers: readonly PeerName[], listenPort: number): string[] {
  return peers.map(({ host, port = listenPort }) => formatUrl('https', host, port))
}

/**
 * Polls each address once. Never rejects.
 * @param processId that of this process, whose own statement is left out
 */
export async function survey ({ urls, ca }: Search, processId: string, signal: AbortSignal): Promise<Sighting[]> {
  const sightings = await Promise.all([...new Set(urls)].map(async (url): Promise<Array<Sighting | undefined>> => {
    const name = urlHost(url)
    const resolved = await resolveRecently(name, DNS_MAX_AGE_MS)
    const addresses = [...new Set(resolved)].sort().slice(0, MAX_ADDRESSES_PER_NAME)
    if (addresses.length === 0) return [{ kind: 'silent', url, detail: 'the name does not resolve' }]
    const prefix = new URL(url).pathname.replace(/\/$/, '')
    return Promise.all(addresses.map(async address => {
      return probe({ url: replaceHost(url, address) + prefix, name, ca, processId }, signal)
    }))
  }))
  return sightings.flat().filter(sighting => sighting !== undefined)
}

interface Probe {
  readonly url: string
  /** The name that has led to the address in `url`. */
  readonly name: string
  readonly ca: string
  readonly processId: string
}

async function probe (target: Probe, signal: AbortSignal): Promise<Sighting | undefined> {
  const { url, name, ca } = target
  const nonce = randomId()
  const request = { headers: { [NONCE_HEADER]: nonce }, timeoutMs: TIMEOUT_MS, maxBodyLength: MAX_RESPONSE_LENGTH }
  try {
    // Each request adds a listener to its signal, and there may be many at once.
    const ownSignal = AbortSignal.any([signal])
    const response = await requestCertified(new URL(`${url}/livez`), ca, name, { ...request, signal: ownSignal })
    return classify(response, nonce, target)
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    const kind = CERTIFICATE_ERROR.test(code ?? '') ? 'unverified' : 'silent'
    return { kind, url, detail: code ?? errorMessage(error) }
  }
}

function classify (response: HttpResponse, nonce: string, { url, ca, processId }: Probe): Sighting | undefined {
  if (identifyResponder(response) !== 'other') return { kind: 'server', url }
  const statement = decodeStatement(response.text, nonce, ca)
  if (statement !== undefined) return statement.processId === processId ? undefined : { kind: 'host', url, statement }
  // A company's CA may also have certified the load balancer itself.
  const kind = response.cert.subject?.CN === COMMON_NAME ? 'unverified' : 'silent'
  return { kind, url, detail: `HTTP ${response.status} without a valid statement` }
}
