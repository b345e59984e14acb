/**
 * Clients of single members at the client URLs they advertise. A URL counts as a member's only once that member's own
 * Status has answered there: in a k0s cluster every member advertises `https://127.0.0.1:2379`, and asking that URL
 * three times would be asking oneself three times.
 *
 * A joiner can advertise any URL, also one where it reads passwords. So we log in only where the URL is one of the
 * configured endpoints. A client certificate may be shown to anybody: TLS proves its key without revealing it.
 */
import { fail, ok } from '../../admission/ports.ts'
import type { CallOptions, EtcdSettings, EtcdResult } from '../../admission/ports.ts'
import type { Member, MemberId } from '../../admission/rules/types.ts'
import type { ClusterClient } from '../client/cluster-client.ts'
import { createDisconnectedPeersReader } from './connections.ts'
import { createEndpoint } from '../client/endpoint.ts'
import type { Endpoint, EtcdCredentials } from '../client/endpoint.ts'
import type { MemberEndpoints } from '../client/membership.ts'
import { createEtcdHttpClient } from './peer-port.ts'
import { createSettingsReader } from './settings.ts'
import { readStatus } from './status.ts'
import type { StatusReply } from './status.ts'

/** Members have one or two. Each gets a connection, so a stranger must not name thousands. */
export const MAX_URLS_PER_MEMBER = 4

export interface MemberClients extends MemberEndpoints {
  /** The member's own Status, or why none of its client URLs gave it. */
  status: (member: Member, options: CallOptions) => Promise<EtcdResult<StatusReply>>
  /** The members to which this one, whose Status has been verified, has no connection. */
  disconnectedPeers: (member: Member, timeoutMs: number) => Promise<readonly MemberId[] | undefined>
  /** Those of the endpoint that serves us. */
  settings: (timeoutMs: number) => Promise<EtcdSettings>
  /** @throws Error as {@link Endpoint.renew} */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

/** @param configured the only endpoints that get the password */
export function createMemberClients (configured: ClusterClient, initial: EtcdCredentials): MemberClients {
  const web = createEtcdHttpClient(withoutLogin(initial))
  const pool = createPool(configured, withoutLogin(initial))
  const owner = new Map<string, MemberId>()
  const lostAt = createDisconnectedPeersReader(web)

  function verified (member: Member): Endpoint | undefined {
    const url = member.clientUrls.find(candidate => owner.get(candidate) === member.id)
    return url === undefined ? undefined : pool.at(url)
  }

  return {
    async status (member, options) {
      const started = performance.now()
      let last: EtcdResult<StatusReply> = fail('never-sent', 'the member advertises no client URL')
      for (const url of member.clientUrls.slice(0, MAX_URLS_PER_MEMBER)) {
        const endpoint = pool.at(url)
        const left = options.timeoutMs - (performance.now() - started)
        if (endpoint === undefined || left <= 0) continue
        last = await readStatus(endpoint, configured, web, { ...options, timeoutMs: left })
        if (!last.ok) continue
        if (last.value.header.member_id === member.id) {
          owner.set(url, member.id)
          return ok(last.value)
        }
        owner.delete(url)
        last = fail('invalid', `${url} is answered by another member`)
      }
      return last
    },
    verifiedEndpoint: verified,
    async disconnectedPeers (member, timeoutMs) {
      const url = verified(member)?.url
      return url === undefined ? undefined : lostAt(url, timeoutMs)
    },
    settings: createSettingsReader(web, () => configured.preferred().url),
    retainOnly (members) {
      const used = new Set(members.flatMap(member => member.clientUrls))
      pool.retainOnly(used)
      for (const url of owner.keys()) if (!used.has(url)) owner.delete(url)
    },
    renew (renewed) {
      web.renew(withoutLogin(renewed))
      pool.renew(withoutLogin(renewed))
    },
    close () {
      web.close()
      pool.retainOnly(new Set())
    }
  }
}

interface Pool {
  /** Undefined for a URL that proves nothing. */
  readonly at: (url: string) => Endpoint | undefined
  readonly retainOnly: (urls: ReadonlySet<string>) => void
  readonly renew: (credentials: EtcdCredentials) => void
}

/** One client for each URL, that of the configured endpoint where it is one. */
function createPool (configured: ClusterClient, initial: EtcdCredentials): Pool {
  let credentials = initial
  // Where the endpoints use TLS, an answer over plain http proves nothing.
  const scheme = configured.preferred().url.startsWith('https:') ? /^https:/ : /^https?:/
  const byUrl = new Map<string, Endpoint>()
  return {
    at (url) {
      if (!scheme.test(url) || !URL.canParse(url)) return undefined
      let endpoint = configured.endpoints.find(candidate => candidate.url === url) ?? byUrl.get(url)
      if (endpoint === undefined) {
        endpoint = createEndpoint(url, credentials)
        byUrl.set(url, endpoint)
      }
      return endpoint
    },
    retainOnly (urls) {
      for (const [url, endpoint] of byUrl) {
        if (urls.has(url)) continue
        endpoint.close()
        byUrl.delete(url)
      }
    },
    renew (renewed) {
      credentials = renewed
      for (const endpoint of byUrl.values()) endpoint.renew(credentials)
    }
  }
}

function withoutLogin ({ ca, cert, key }: EtcdCredentials): EtcdCredentials {
  return { ca, cert, key }
}
