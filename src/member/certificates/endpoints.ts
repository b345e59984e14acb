/** The URLs at which a client reaches the cluster. */
import { isPlainUrl } from '../../admission/rules/peer-url.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { UsageError } from '../../lib/errors.ts'
import type { Member, MemberId } from '../../lib/etcd.ts'
import { isLoopback, listHosts, toTlsUrls, urlHost } from '../../lib/net.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { isValidForHost } from '../../pki/certificates.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import { assessName } from './endpoint-rules.ts'

const NAMES_HINT = 'See "Use names instead of addresses" in docs/clients.md'

/** Lists the members' plain TLS client URLs. Loopback URLs are included only if there are no others. */
export function listClientUrls (members: readonly Member[]): string[] {
  const urls = members.flatMap(({ clientUrls }) => toTlsUrls(clientUrls))
    .filter(url => isPlainUrl(url) && URL.canParse(url))
  const remoteUrls = urls.filter(url => !isLoopback(urlHost(url)))
  return [...new Set(remoteUrls.length > 0 ? remoteUrls : urls)].sort()
}

/**
 * Compares the hosts of some endpoints with the certificates that the voters present. It does not resolve them, because
 * the client may have another DNS server than this host.
 * @param previous the endpoints of the bundle that is being renewed
 * @returns the warnings
 * @throws UsageError if no voter's certificate is valid for a new host
 */
export async function checkEndpointNames (
  endpoints: readonly string[], previous: readonly string[], voters: readonly Member[], credentials: ClientCredentials
): Promise<string[]> {
  const client = createEtcdHttpClient(credentials)
  const presented = await Promise.all(voters.map(async voter => ({ voter, cert: await fetchCert(client, voter) })))
    .finally(client.close)
  return [...new Set(listHosts(endpoints))].flatMap(host => {
    const observations = presented.map(({ voter, cert }) => ({
      member: voter.name,
      hasName: cert && isValidForHost(cert, host),
      isAdvertised: listHosts(voter.clientUrls).includes(host)
    }))
    const verdict = assessName(observations, listHosts(previous).includes(host))
    switch (verdict.kind) {
      case 'valid': return []
      case 'partial':
        return `${host} is not in the certificate of ${verdict.lacking.join(', ')}, so it must not resolve to ` +
          `such a member. ${NAMES_HINT}`
      case 'unconfirmed':
        return `cannot confirm that ${host} is in a member's certificate. Not all members responded, and none that ` +
          `did has it. ${NAMES_HINT}`
      case 'obsolete':
        return `${host} is in no member's certificate, so the client cannot use that endpoint. ${NAMES_HINT}`
      case 'missing':
        throw new UsageError(`cannot use ${host} in --endpoints: it is in no member's certificate`, {
          hint: 'Correct it, or add it to the setting etcd-san and run `lockkeeper member sync` on every node. ' +
            NAMES_HINT
        })
    }
  })
}

/** Returns the DER certificate of a member's client port, if that responds and can be verified. */
async function fetchCert (client: EtcdHttpClient, member: Member): Promise<Buffer | undefined> {
  const [url] = listClientUrls([member])
  const response = url === undefined ? undefined : await client.get(url, '/version', COMMAND_TIMEOUT_MS)
  return typeof response === 'object' && response.isVerified ? response.cert : undefined
}

/** Lists the client URLs that a member shares with no other. All k0s members advertise the same one, on loopback. */
export function listExclusiveUrls (members: readonly Member[], id: MemberId): string[] {
  const ownUrls = members.find(member => member.id === id)?.clientUrls ?? []
  const otherUrls = members.filter(member => member.id !== id).flatMap(({ clientUrls }) => clientUrls)
  return ownUrls.filter(url => !otherUrls.includes(url))
}

/** Tells the operator that the client URLs of a removed member no longer lead to the cluster. */
export function describeRemovedUrls (clientUrls: readonly string[]): string {
  return `Clients can no longer use ${clientUrls.join(' or ')}. Update their endpoints or DNS records. ` +
    'See "Replace a member" in docs/clients.md.'
}
