/** Selects the servers that a join token lists. */
import type { ReplicaInfo, StoredSettings } from '../../admission/rules/types.ts'
import { isText } from '../../lib/json.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { chainsTo, permittedBy } from '../../pki/authority.ts'
import { fingerprint } from '../../pki/fingerprint.ts'
import { parseBundle } from '../../pki/pem.ts'
import type { JoinToken } from './join-token.ts'

/** Keeps an etcd client from making tokens too large to decode. */
const MAX_URL_LENGTH = 300

interface ServerSources {
  /** The URL of the load balancer, if there is one. */
  readonly externalUrl: string | undefined
  /** The URLs that this node knows without etcd, such as that of its own server. */
  readonly localUrls: readonly string[]
  /** The PEM CA that verifies the servers. */
  readonly ca: string
  /** The PEM CA bundle that verifies etcd, if it uses TLS. */
  readonly etcdCa: string | undefined
  readonly replicas: readonly ReplicaInfo[]
}

/**
 * Lists the servers in order of preference: the load balancer, then those that are running, then the rest. k0s uses
 * only the first.
 */
export function listServerUrls ({ externalUrl, localUrls, ca, etcdCa, replicas }: ServerSources): string[] {
  const running = listRegisteredUrls(replicas, ca, etcdCa)
  const others = running.filter(isRemoteUrl)
  const urls = [externalUrl, ...localUrls.filter(url => running.includes(url)), ...others, ...localUrls]
  return [...new Set(urls.filter(url => url !== undefined))]
}

/** Returns the sorted addresses of the running servers that use this CA, or none if they cannot be trusted. */
export function listRegisteredUrls (
  replicas: readonly ReplicaInfo[], ca: string, etcdCa: string | undefined
): string[] {
  if (canMembersPassAsServers(ca, etcdCa)) return []
  const caFingerprint = fingerprint(ca)
  return replicas.filter(replica => replica.caFingerprint === caFingerprint).map(({ address }) => address)
    .filter(address => address.length <= MAX_URL_LENGTH && isText(address)).sort()
}

/** Returns the stored settings, without an external URL that could divert tokens or that the CA cannot certify. */
export function omitUnsafeUrl (stored: StoredSettings, ca: string, etcdCa: string | undefined): StoredSettings {
  const { 'external-url': url = '', ...others } = stored
  return URL.canParse(url) && !canMembersPassAsServers(ca, etcdCa) && permittedBy(ca)(urlHost(url)) ? stored : others
}

/** Any member can store a URL in etcd. If its certificate verifies as a server's, it could collect tokens there. */
function canMembersPassAsServers (ca: string, etcdCa = ''): boolean {
  return parseBundle(etcdCa).some(cert => chainsTo(cert.toString(), ca))
}

/** A server on loopback is of no use to a joiner that is given another server first. */
function isRemoteUrl (url: string): boolean {
  return URL.canParse(url) && url.startsWith('https:') && !isLoopback(urlHost(url))
}

/** Builds a join token for the given servers. */
export function toJoinToken (urls: readonly string[], ca: string, bearer: string): JoinToken {
  const [server = '', ...fallbackServers] = urls
  return { server, fallbackServers, ca, bearer }
}
