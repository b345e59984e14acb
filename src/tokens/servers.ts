/** Selects the servers that a join token lists. */
import type { ReplicaInfo } from '../admission/rules/types.ts'
import { isLoopback, urlHost } from '../lib/net.ts'
import { chainsTo, parseBundle } from '../pki/authority.ts'
import { fingerprint } from '../pki/certificates.ts'
import type { JoinToken } from './join-token.ts'

export interface ServerSources {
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
export function listServerUrls ({ externalUrl, localUrls, ca, etcdCa = '', replicas }: ServerSources): string[] {
  // Any member can register a server. If member certificates also verify as servers, a member could collect tokens.
  const canTrustRegistry = !parseBundle(etcdCa).some(cert => chainsTo(cert.toString(), ca))
  const caFingerprint = fingerprint(ca)
  const running = replicas.filter(replica => replica.caFingerprint === caFingerprint).map(({ address }) => address)
  const others = canTrustRegistry ? running.filter(isRemoteUrl).sort() : []
  const urls = [externalUrl, ...localUrls.filter(url => running.includes(url)), ...others, ...localUrls]
  return [...new Set(urls.filter(url => url !== undefined))]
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
