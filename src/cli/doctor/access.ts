/** Checks how clients and peers reach the members, and on what terms. */
import { isDeepStrictEqual } from 'node:util'
import { formatMember, readyVoters } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { diagnosePeerUrl } from '../../api/status/voter-findings.ts'
import { COMPARED_FLAGS, hasWildcard, isDisputed, isListenFlag, toComparable } from '../../etcd/access-flags.ts'
import type { MemberAccessFlags } from '../../etcd/access-flags.ts'
import type { Endpoint } from '../../etcd/client/endpoint.ts'
import { nameTerms } from '../../etcd/client-terms.ts'
import type { Term } from '../../etcd/client-terms.ts'
import { readLocalSettings } from '../../etcd/local/processes.ts'
import { observeAccess } from '../../etcd/probe/access.ts'
import { createEtcdHttpClient, unverifiedPayload } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { dial } from '../../lib/dial.ts'
import { hexId, primaryPeerUrl } from '../../lib/etcd.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { listOrigins } from '../../member/etcd/clusters.ts'
import { K0S_ETCD_ENDPOINTS } from '../../server/k0s/defaults.ts'
import type { DoctorContext } from './context.ts'

/** Allows for two lost packets. */
const CONNECT_TIMEOUT_MS = 4_000

/** Reports the other voters whose client port this host cannot use. That may be intended, so it is a warning. */
export async function checkClientUrls (view: ClusterView): Promise<Finding[]> {
  const unconfirmed = readyVoters(view).filter(({ localUrl, status }) => localUrl === undefined && status === undefined)
  return (await Promise.all(unconfirmed.map(checkClientPort))).flat()
}

async function checkClientPort (member: ObservedMember): Promise<Finding[]> {
  // k0s serves clients only on loopback.
  const urls = listOrigins(member.clientUrls).filter(url => !isLoopback(urlHost(url)))
  const results = await Promise.all(urls.map(isOpen))
  if (urls.length === 0) return []
  const openUrls = urls.filter((_url, index) => results[index])
  if (openUrls.length === 0) {
    return [createFinding('ClientUrlUnreachable',
      `${formatMember(member)} is running, but this host cannot connect to its client URL ${urls.join(', ')}.`)]
  }
  if (await respondsAtAny(openUrls)) return []
  // The kernel queues the connections that etcd does not accept.
  return [createFinding('ClientUrlUnreachable',
    `${formatMember(member)} responds to its peers, but not to a new connection at ${openUrls.join(', ')}.`,
    'It may have run out of file descriptors, or still be starting. On its host, run `lockkeeper doctor`.')]
}

/** Reports whether a server responds at any URL, if only to reject this host. */
async function respondsAtAny (urls: readonly string[]): Promise<boolean> {
  const client = createEtcdHttpClient({})
  const requests = urls.map(async url => client.get(url, '/version', READ_TIMEOUT_MS))
  const responses = await Promise.all(requests).finally(client.close)
  return responses.some(response => response !== undefined)
}

/**
 * Reports the voters that respond only with the other scheme than their peer URL has. If no peer URL works, the voters
 * count as ready, because this host may be behind a firewall. So they have no other finding.
 * Also reports the peer URLs that lack TLS.
 */
export async function checkPeerSchemes (view: ClusterView, peerClient: EtcdHttpClient): Promise<Finding[]> {
  const silent = readyVoters(view).filter(({ peer }) => peer === 'unreachable')
  const findings = await Promise.all(silent.map(async voter => {
    const url = primaryPeerUrl(voter).replace(/^https?/, scheme => scheme === 'http' ? 'https' : 'http')
    const response = await peerClient.get(url, '/version', READ_TIMEOUT_MS)
    const usesOtherScheme = response === 'unidentified' || unverifiedPayload(response)?.status === 200
    return usesOtherScheme ? [diagnosePeerUrl(view, voter)] : []
  }))
  return [...findings.flat(), ...diagnosePlainPeers(view)]
}

/** Reports the members that have a plain HTTP peer URL in a cluster whose peers otherwise use TLS. */
export function diagnosePlainPeers ({ members }: Pick<ClusterView, 'members'>): Finding[] {
  const usesTls = members.some(({ peerUrls }) => peerUrls.some(url => url.startsWith('https:')))
  if (!usesTls) return []
  return members.flatMap(member => {
    const plainUrls = member.peerUrls.filter(url => url.startsWith('http:'))
    if (plainUrls.length === 0) return []
    return createFinding('PeerUrlWithoutTls',
      `${formatMember(member)} has the peer URL ${plainUrls.join(', ')}, but other peer URLs use TLS. A peer port ` +
      'without TLS accepts any caller, and receives the data unencrypted.',
      'Move it to `https`, as in "Move members from HTTP to TLS" in docs/existing-etcd.md. If the member still ' +
      `listens with TLS, only run \`etcdctl member update ${hexId(member.id)} --peer-urls=URL\` with that URL.`)
  })
}

/**
 * Reports the endpoints that do not respond and belong to no member. They may be in another cluster, and the endpoints
 * that do respond may be the wrong ones. A member that is down has a finding of its own.
 */
export async function checkEndpoints (
  endpoints: ReadonlyArray<Pick<Endpoint, 'url' | 'unary'>>, view: ClusterView
): Promise<Finding[]> {
  // A single endpoint is the source of the view, and those of k0s lead to a single member.
  if (endpoints.length === 1 || isDeepStrictEqual(endpoints.map(({ url }) => url), K0S_ETCD_ENDPOINTS)) return []
  const memberUrls = view.members.flatMap(({ clientUrls }) => clientUrls)
  const unknown = endpoints.filter(({ url }) => !memberUrls.includes(url))
  const silentUrls = (await Promise.all(unknown.map(async ({ url, unary }) => {
    const status = await unary('Maintenance.Status', {}, { timeoutMs: READ_TIMEOUT_MS })
    return status.ok ? [] : [url]
  }))).flat()
  if (silentUrls.length === 0) return []
  return [createFinding('CheckIncomplete',
    `These endpoints return no status, so they may belong to another cluster: ${silentUrls.join(', ')}.`,
    'Run `lockkeeper status`, and check that it lists the members you expect. ' +
    'Remove the URLs of former members from --etcd-endpoints. See "Endpoints" in docs/existing-etcd.md.')]
}

/**
 * Reports voters of an attached cluster that admit different callers. That may be intended. This may change the
 * effective user, so it must not overlap with file reads.
 */
export async function checkEqualAccess (
  { node, deps, credentials }: DoctorContext, view: ClusterView
): Promise<Finding[]> {
  if (node?.standalone === true || view.isK0s) return []
  const local = await readLocalSettings(view)
  const { differingTerms, flagsById } = await observeAccess(view.members, deps.store, credentials, local)
  return [...diagnoseClientTerms(differingTerms), ...diagnoseAccessFlags([...flagsById.values()])]
}

/** Reports each access flag in which voters are known to differ, with their values. */
export function diagnoseAccessFlags (members: readonly MemberAccessFlags[]): Finding[] {
  const current = members.filter(({ isCurrent }) => isCurrent)
  return COMPARED_FLAGS.filter(name => isDisputed(current, name)).map(name => {
    if (isListenFlag(name)) return diagnoseWildcard(current, name)
    const values = current.filter(({ flags }) => toComparable(flags, name) !== undefined)
      .map(({ member, flags }) => `${member} has ${quoteShellArg(flags[name] ?? '')}`)
    return createFinding('AccessFlagsDiffer', `The voters differ in --${name}: ${values.join(', ')}.`,
      'The most open one decides who can reach the data. To change a member that Lockkeeper runs, repeat its ' +
      `command with \`-- --${name}=VALUE\`. See "Access flags" in docs/existing-etcd.md.`)
  })
}

/** Never advises a member to match a wildcard listener, which covers different networks on each host. */
function diagnoseWildcard (members: readonly MemberAccessFlags[], name: string): Finding {
  const names = members.filter(({ flags }) => hasWildcard(flags[name] ?? '')).map(({ member }) => member).join(', ')
  return createFinding('AccessFlagsDiffer', `The voters differ in --${name}: it covers all interfaces on ${names}.`,
    'If an untrusted network can reach those members, give them specific addresses. Leave the other members as they ' +
    'are. See "Listen addresses" in docs/existing-etcd.md.')
}

function diagnoseClientTerms (terms: readonly Term[]): Finding[] {
  if (terms.length === 0) return []
  return [createFinding('ClientTermsDiffer', `The voters differ in ${nameTerms(terms)}.`)]
}

async function isOpen (url: string): Promise<boolean> {
  return (await dial(url, CONNECT_TIMEOUT_MS)).port === 'open'
}
