/** Tries the URLs that joiners use. The members can be healthy while those are blocked, or lead elsewhere. */
import { X509Certificate } from 'node:crypto'
import { checkServerIdentity } from 'node:tls'
import { readyVoters } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import { requestCertified } from '../../api/client/http.ts'
import { FOREIGN_RESPONDER_MESSAGES, identifyApi, identifyResponder } from '../../api/client/identify.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { diagnoseNamesake, surveySharedUrl } from '../../api/status/shared-url.ts'
import { listRegisteredUrls, omitUnsafeUrl } from '../../api/tokens/servers.ts'
import { resolveSettings } from '../../config/settings.ts'
import { resolvesElsewhere } from '../../lib/dns.ts'
import { errorMessage } from '../../lib/errors.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { listHosts, urlHost } from '../../lib/net.ts'
import type { Result } from '../../lib/result.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { listOrigins } from '../../member/etcd/clusters.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { readMemberFile } from '../../member/state/member-file.ts'
import { k0sJoinUrl, readK0sConfig } from '../../server/k0s/config.ts'
import { adviseOnK0sUrl } from '../../server/k0s/runbooks.ts'
import type { ServerFile } from '../../server/server-file.ts'
import type { DoctorContext } from './context.ts'

/** Leaves an overloaded server time to respond. */
export const API_TIMEOUT_MS = 8_000

const BALANCER_HINT = 'A load balancer must pass TLS through. See "Load balancers" in docs/cluster.md.'

type HostState = Pick<DoctorContext, 'node' | 'credentials'>

export type ApiProbeResult = Result<{
  /** The certificate that the API presented, in DER format. */
  cert: Buffer
  /** The CA that the certificate was verified against, in PEM format. */
  ca: Buffer
}>

/** Checks that Lockkeeper responds, using the same URL and CA as a joiner. A host behind NAT uses loopback. */
export async function probeApi (
  { url, localUrl, caFile, memberDir }: Pick<ServerFile, 'url' | 'localUrl' | 'caFile' | 'memberDir'>
): Promise<ApiProbeResult> {
  let ca: Buffer
  try {
    ca = Buffer.from(await readTextFile(caFile))
  } catch (error) {
    return { ok: false, message: `cannot read the CA certificate: ${errorMessage(error)}` }
  }
  const dir = memberDir === undefined ? undefined : new MemberDir(memberDir)
  const member = dir && await readMemberFile(dir).catch(() => undefined)
  const isOwnPublicUrl = member !== undefined && urlHost(url) === urlHost(member.peerUrl) &&
    await resolvesElsewhere(urlHost(url))
  const api = await reachApi(isOwnPublicUrl ? localUrl : url, ca)
  return api.ok ? { ok: true, cert: api.cert, ca } : api
}

/**
 * Like {@link probeApi}, but only warns if an attached server works on this host, and its external URL does not.
 * A load balancer may be unreachable from its own backends, and a proxy may have a CA that only its clients know.
 */
export async function probeServer (server: ServerFile): Promise<ApiProbeResult & { warning?: Finding }> {
  const api = await probeApi(server)
  const { url, overrides, k0s } = server
  const isExternal = url === (k0s === undefined ? overrides['external-url'] : await readK0sExternalUrl())
  if (api.ok || !isExternal) return api
  const [local, front] = await Promise.all([probeOwnPort(server), identifyApi(url, undefined, API_TIMEOUT_MS)])
  if (local === undefined) return api

  const isProxy = front.ok && !front.cert.equals(local.cert)
  // k0s trusts only its own CA. Without a proxy, joiners verify the server's own certificate.
  const mayWork = isProxy ? k0s === undefined : !front.ok && !front.hasResponded && local.namesHost
  if (!mayWork) return api
  const message = `The server responds on this host, but not at its external URL ${url}: ${api.message}.`
  const remediation = isProxy
    ? 'If a proxy terminates TLS there, check that joiners trust its CA. See "Load balancers" in docs/join-api.md.'
    : 'Check that new hosts can reach that URL. Some load balancers cannot be reached from their own backends.'
  const warning = createFinding('JoinApiUnreachable', message, remediation, 'warning')
  return { ok: true, cert: local.cert, ca: local.ca, warning }
}

/** Returns undefined unless Lockkeeper responds on this host, with a valid certificate from its CA. */
async function probeOwnPort (
  { url, localUrl, caFile }: ServerFile
): Promise<{ cert: Buffer, ca: Buffer, namesHost: boolean } | undefined> {
  try {
    const ca = await readTextFile(caFile)
    const options = { signal: AbortSignal.timeout(API_TIMEOUT_MS), skipBody: true }
    const response = await requestCertified(new URL('/livez', localUrl), ca, urlHost(url), options)
    const { raw: cert } = response.cert
    if (cert === undefined || identifyResponder(response) !== 'lockkeeper') return undefined
    const namesHost = checkServerIdentity(urlHost(url), new X509Certificate(cert).toLegacyObject()) === undefined
    return { cert, ca: Buffer.from(ca), namesHost }
  } catch {
    return undefined // The caller reports the failure at the server's URL.
  }
}

/** Like {@link identifyApi}, but fails unless Lockkeeper responds. */
async function reachApi (url: string, ca: string | Buffer): ReturnType<typeof identifyApi> {
  const api = await identifyApi(url, ca, API_TIMEOUT_MS)
  if (!api.ok || api.responder === 'lockkeeper') return api
  return { ok: false, message: FOREIGN_RESPONDER_MESSAGES[api.responder], hasResponded: true }
}

/** Reports that {@link probeApi} has failed for the local server. */
export async function diagnoseApi ({ url, k0s }: ServerFile, cause: string, startServer: string): Promise<Finding> {
  const remediation = k0s === undefined
    ? `If the server is stopped, ${startServer}. ` +
    `Otherwise check its certificate, the network, and the load on this host. ${BALANCER_HINT}`
    : adviseOnK0sUrl(url, await readK0sConfig().then(k0sJoinUrl, () => undefined))
  return createFinding('JoinApiUnreachable', `Cannot connect to the join API at ${url}: ${cause}.`, remediation)
}

async function readK0sExternalUrl (): Promise<string | undefined> {
  const config = await readK0sConfig().catch(() => undefined)
  return config?.externalAddress === undefined ? undefined : k0sJoinUrl(config)
}

/**
 * Returns the PEM CA and the external URL that this host's tokens name. Returns undefined without quorum, because a
 * load balancer then has no ready server.
 */
async function readTokenTarget (
  { node, credentials }: HostState, view: ClusterView
): Promise<{ ca: string, externalUrl: string | undefined } | undefined> {
  if (node === undefined || view.stale) return undefined
  const ca = await node.readServerCa()
  if (ca === undefined) return undefined
  const stored = omitUnsafeUrl(view.settings, ca, credentials.ca?.toString())
  return { ca, externalUrl: node.overrides['external-url'] ?? resolveSettings(stored, node.standalone)['external-url'] }
}

/** Reports the other clusters behind the external URL, if this one has quorum, and what could not be checked. */
export async function checkSharedUrl (
  host: HostState, view: ClusterView, timeoutMs: number, connectTimeoutMs?: number
): Promise<Finding[]> {
  const target = await readTokenTarget(host, view)
  if (target?.externalUrl === undefined) return []
  const query = { url: target.externalUrl, ca: target.ca, clusterId: hexId(memberId(view.clusterId)), connectTimeoutMs }
  const { namesakes, gaps } = await surveySharedUrl(query, timeoutMs)
  const findings = namesakes.map(namesake => diagnoseNamesake(query, namesake))
  if (gaps.length === 0) return findings
  const message = `Cannot rule out a second cluster at the external URL ${query.url}: ${gaps.join(', ')}.`
  const remediation = connectTimeoutMs !== undefined
    ? 'Run `lockkeeper doctor`, which checks that URL further.'
    : 'Check that the URL leads only to working servers of this cluster, or run `lockkeeper doctor` on another node.'
  return [...findings, createFinding('CheckIncomplete', message, remediation)]
}

/** Checks the URLs that a new token of a standalone cluster lists, apart from that of the local server. */
export async function checkJoinUrls (
  host: HostState & Pick<DoctorContext, 'server'>, view: ClusterView
): Promise<Finding[]> {
  const { node, server, credentials } = host
  // The URL of an attached server is already the external one.
  const target = node?.standalone === true ? await readTokenTarget(host, view) : undefined
  if (target === undefined) return []
  const { ca, externalUrl } = target
  // A host that is down has a finding of its own.
  const remoteVoters = readyVoters(view).filter(({ localUrl }) => localUrl === undefined)
  const hosts = listHosts(remoteVoters.flatMap(({ peerUrls }) => peerUrls))
  const serverUrls = listOrigins(listRegisteredUrls(view.replicas, ca, credentials.ca?.toString()))
    .filter(url => hosts.includes(urlHost(url)) && url !== server?.url && url !== externalUrl)
  const checks = serverUrls.map(async url => checkServer(url, ca))
  if (externalUrl !== undefined && externalUrl !== server?.url) checks.unshift(checkExternalUrl(externalUrl, ca))
  return (await Promise.all(checks)).flat()
}

async function checkServer (url: string, ca: string): Promise<Finding[]> {
  const api = await reachApi(url, ca)
  if (api.ok) return []
  return [createFinding(
    'JoinApiUnreachable',
    `Cannot connect to the join API at ${url}: ${api.message}.`,
    'Run `lockkeeper doctor` on that node. If its server works, check the routes and firewalls for that port.',
    'warning'
  )]
}

async function checkExternalUrl (url: string, ca: string): Promise<Finding[]> {
  const api = await reachApi(url, ca)
  if (api.ok) return []
  const message = `Cannot connect to the join API at the external URL ${url}: ${api.message}.`
  const correctUrl = 'If the URL is wrong, run `lockkeeper settings set external-url=URL`.'
  if (api.hasResponded) {
    const wait = 'If you have just changed the URL, give the servers a minute to renew their certificates.'
    return [createFinding('JoinApiUnreachable', message, `${wait} ${BALANCER_HINT} ${correctUrl}`)]
  }
  // Some load balancers cannot be reached from their own backends.
  return [createFinding('JoinApiUnreachable', message, `Check that new hosts can reach it. ${correctUrl}`, 'warning')]
}
