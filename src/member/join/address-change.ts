/**
 * A member never changes its address by itself, because an interface that is late looks like one that is gone. It moves
 * when an operator sets `--peer-url`: etcd starts at the new URL, and the next sync publishes that to the cluster.
 * The URL in etcd's data never moves a member, because any etcd client can change it.
 */
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import { asksForCertificate, hasWildcard, parseListenUrls } from '../../etcd/access-flags.ts'
import type { Port } from '../../etcd/access-flags.ts'
import { toListenUrl } from '../../etcd/flags.ts'
import type { EtcdFlags, PortTls } from '../../etcd/flags.ts'
import { fetchPeerMembers } from '../../etcd/probe/http-client.ts'
import { findBindError, isLocalAddress, isLoopback, isTlsUrl, replaceHost, urlHost, urlPort } from '../../lib/net.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { MemberUsageError } from '../errors.ts'
import { formatListenFlag } from '../etcd/config.ts'
import type { ExtraFlags } from '../etcd/config.ts'
import { withPeerClient } from '../etcd/peers.ts'
import { toPeerAddress } from '../etcd/urls.ts'
import type { PeerAddress } from '../etcd/urls.ts'
import type { JoinEvent } from '../events.ts'
import { fetchRunningMembers } from '../identity/copies.ts'
import { moveHint, replaceHint } from '../remedies.ts'
import type { Remedies } from '../remedies.ts'
import type { AdmittedMember, MemberFile } from '../state/member-file.ts'
import type { LocalMember } from '../storage/local-member.ts'
import type { JoinContext } from './context.ts'

/** Reports whether a peer URL may lead to this host. Behind NAT, or with `--listen-peer-urls`, any URL may. */
export function isLocalPeerUrl ({ peerUrl, isBehindNat }: PeerAddress, extraFlags: ExtraFlags): boolean {
  return isLocalAddress(urlHost(peerUrl)) || isBehindNat === true || extraFlags.values.has('listen-peer-urls')
}

/** Returns an address that etcd would listen on with these flags, but that this host does not have. */
export async function findMissingAddress (flags: EtcdFlags): Promise<string | undefined> {
  for (const url of listListenUrls(flags)) {
    if (await findBindError(urlHost(url), 0) === 'EADDRNOTAVAIL') return urlHost(url)
  }
  return undefined
}

/** Reports whether another process has a port that etcd would listen on with these flags. */
export async function hasPortConflict (flags: EtcdFlags): Promise<boolean> {
  for (const url of listListenUrls(flags)) {
    if (await findBindError(urlHost(url), urlPort(url)) === 'EADDRINUSE') return true
  }
  return false
}

function listListenUrls (flags: EtcdFlags): string[] {
  const urls = ['listen-peer-urls', 'listen-client-urls'].flatMap(name => flags.get(name)?.split(',') ?? [])
  return urls.filter(url => url.startsWith('http') && URL.canParse(url))
}

/** Explains that the member is waiting for its address, and how to move it instead. */
export function describeMissingAddress (address: string, peerUrl: string, remedies: Remedies): string {
  const hint = address === urlHost(peerUrl)
    ? moveHint(remedies)
    : 'To listen elsewhere, start it with new values for the etcd flags --listen-client-urls and --listen-peer-urls'
  return `this host does not have the member's address ${address}. etcd starts as soon as the address is back. ${hint}`
}

/** Explains why a member cannot move to a peer URL. Returns undefined if it can. */
export function findMoveBlocker (
  member: MemberFile, stored: LocalMember, url: string, extraFlags: ExtraFlags
): string | undefined {
  if (stored.peerUrls.length === 0) {
    return 'the cluster lists no usable peer URL for it (first correct that, as `lockkeeper status` describes)'
  }
  // This holds even if the cluster lists the URL, because any etcd client can change that.
  if (isTlsUrl(member.peerUrl) && !isTlsUrl(url) && stored.otherPeerUrls.flat().some(isTlsUrl)) {
    return 'other members use TLS, and without it the peer port would accept any caller (if the cluster lists that ' +
      `URL, run \`etcdctl member update ${stored.id} --peer-urls=${member.peerUrl}\`)`
  }
  const missingFlags = listMissingListenFlags(member, url, extraFlags)
  if (missingFlags.length > 0) {
    return 'etcd does not ask every caller for a certificate, so you must choose where it listens (append ' +
      `-- ${missingFlags.join(' ')}, with this host's IP address on a trusted network in place of ADDRESS)`
  }
  // Unlike a join, a move is published before anything has shown that the new URL works.
  if (!isLocalPeerUrl({ ...member, peerUrl: url }, extraFlags)) {
    return `${urlHost(url)} is not an address of this host (to move behind NAT, append ` +
      `-- --listen-peer-urls=${replaceHost(url, '0.0.0.0')})`
  }
  // The operator has prepared the move with `etcdctl member update`, for example to change the scheme.
  if (isRegistered(stored, url)) return undefined
  const current = member.peerUrl
  if (new URL(url).protocol !== new URL(current).protocol) {
    return `its scheme differs from that of ${current} (see "Move members from HTTP to TLS" in docs/existing-etcd.md)`
  }
  const changesScope = isLoopback(urlHost(url)) !== isLoopback(urlHost(current))
  if (!changesScope || stored.otherPeerUrls.length === 0) return undefined
  return 'the other members could not reach it (to move to or from loopback, first remove them with `lockkeeper leave`)'
}

/** Returns the flags that a move needs, because a port that asks for no certificate never follows it by default. */
function listMissingListenFlags (member: MemberFile, peerUrl: string, { values }: ExtraFlags): string[] {
  const { runningFlags = {} } = member
  const ports: Port[] = []
  // A new port or scheme does not affect the clients.
  if (urlHost(peerUrl) !== urlHost(member.peerUrl)) ports.push('client')
  // If etcd can listen at the peer URL, the operator has thereby chosen that port's address.
  if (hasWildcard(toListenUrl(peerUrl, toPeerAddress(peerUrl).isBehindNat === true))) ports.push('peer')
  return ports.flatMap(port => {
    const name = `listen-${port}-urls`
    const networkUrl = parseListenUrls(runningFlags[name] ?? '').find(url => !isLoopback(urlHost(url)))
    if (networkUrl === undefined || values.has(name) || asksForCertificate(runningFlags, port)) return []
    return formatListenFlag(port, port === 'peer' ? peerUrl : networkUrl)
  })
}

/**
 * Returns the member at the peer URL that the operator chose: `--peer-url`, or else the one that it had.
 * @throws MemberUsageError if the data is a copy of a member that is still running at the old URL
 */
export async function reconcileAddress (
  context: JoinContext, member: AdmittedMember, stored: LocalMember
): Promise<AdmittedMember> {
  // A member returns from a move that the cluster has not learned of, unless its old address is gone.
  const settledUrl = isRegistered(stored, member.peerUrl) ? member.peerUrl : member.movedFrom ?? member.peerUrl
  const canReturn = isLocalPeerUrl({ ...member, peerUrl: settledUrl }, context.extraFlags)
  const peerUrl = applyPeerUrlOption(context, member, stored, canReturn ? settledUrl : member.peerUrl)
  const settled = { ...withPeerUrl(member, peerUrl), previousPeerUrl: undefined, movedFrom: undefined }
  const [registeredUrl] = stored.peerUrls
  if (registeredUrl === undefined || isRegistered(stored, peerUrl)) return settled

  // Only an operator's option replaces the URL that the cluster lists.
  const isMoving = peerUrl !== settledUrl
  const stay = (): AdmittedMember => {
    warnIfUnregistered(settled, stored, context.platform.remedies, context.onEvent)
    return settled
  }
  if (peerUrl !== context.peerUrl) return isMoving ? member : stay()
  // Two processes must never share a member ID, as they would after a virtual machine was cloned.
  const oldUrls = isMoving ? [settledUrl] : stored.peerUrls
  const original = await findOriginal(oldUrls, stored, member.etcd ?? {})
  // An etcd client may have listed another member's address, which must not keep this member from starting.
  if (original === 'presumed' && !isMoving) return stay()
  if (original !== 'none') {
    throw new MemberUsageError('DataCloned', `cannot move ${stored.name}: it is already running at ` +
      `${oldUrls.join(', ')}, and the data on this host is a copy`,
    { hint: replaceHint(stored.id, context.platform.remedies) })
  }
  context.onEvent({ kind: 'peer-url-changed', node: member.node, from: registeredUrl, to: peerUrl })
  return { ...withPeerUrl(member, peerUrl), previousPeerUrl: registeredUrl, movedFrom: settledUrl }
}

/** Warns if the cluster lists another peer URL than the member's, as after `etcdctl member update`. */
export function warnIfUnregistered (
  { peerUrl, previousPeerUrl }: MemberFile,
  stored: LocalMember,
  remedies: Remedies,
  onEvent: (warning: Extract<JoinEvent, { kind: 'warning' }>) => void
): void {
  const isMovePending = previousPeerUrl !== undefined && isRegistered(stored, previousPeerUrl)
  if (stored.peerUrls.length === 0 || isRegistered(stored, peerUrl) || isMovePending) return
  // Any etcd client may have written the listed URL.
  const wouldLoseTls = isTlsUrl(peerUrl) && !stored.peerUrls.every(isTlsUrl)
  const listedUrlHint = wouldLoseTls
    ? 'Do not use a URL without TLS, because the peer port would then accept any caller'
    : `To use the listed URL, ${remedies.move}`
  const message = `this member uses the peer URL ${peerUrl}, but the cluster lists ${stored.peerUrls.join(', ')}, ` +
    `so the other members may be unable to connect to it. ${listedUrlHint}. ` +
    `To keep the member's, run \`etcdctl member update ${stored.id} --peer-urls=${peerUrl}\``
  onEvent({ kind: 'warning', code: 'PeerUrlUnregistered', message })
}

function applyPeerUrlOption (
  context: JoinContext, member: AdmittedMember, stored: LocalMember, currentUrl: string
): string {
  const { peerUrl: option, extraFlags, onEvent } = context
  if (option === undefined || normalizePeerUrl(option) === normalizePeerUrl(currentUrl)) return currentUrl
  const blocker = findMoveBlocker(member, stored, option, extraFlags)
  if (blocker === undefined) return option
  const message = `ignoring --peer-url: ${blocker}. This member uses ${currentUrl}`
  onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  return currentUrl
}

/** Reports whether etcd's data lists a peer URL for its member, however the URL is spelled. */
export function isRegistered ({ peerUrls }: LocalMember, url: string): boolean {
  return peerUrls.map(normalizePeerUrl).includes(normalizePeerUrl(url))
}

/** The client URL moves too, if it is on the same host. */
function withPeerUrl (member: AdmittedMember, peerUrl: string): AdmittedMember {
  if (peerUrl === member.peerUrl) return member
  const isOnOldHost = urlHost(member.clientUrl) === urlHost(member.peerUrl)
  const clientUrl = isOnOldHost ? replaceHost(member.clientUrl, urlHost(peerUrl)) : member.clientUrl
  return { ...member, ...toPeerAddress(peerUrl), clientUrl }
}

/** Checks whether the member that owns the local data is running elsewhere: at its client URLs, or at `peerUrls`. */
async function findOriginal (
  peerUrls: readonly string[], stored: LocalMember, tls: PortTls
): Promise<'verified' | 'presumed' | 'none'> {
  const [responders, reports] = await Promise.all([
    fetchRunningMembers(stored.clientUrls.filter(url => !isLoopback(urlHost(url))), tls),
    withPeerClient(tls, async client => {
      return Promise.all(peerUrls.map(async url => fetchPeerMembers(client, url, PROBE_TIMEOUT_MS)))
    })
  ])
  // The old address may now belong to a different member, but only the client port reveals the member ID.
  if (responders.length > 0) return responders.some(({ memberId }) => memberId === stored.id) ? 'verified' : 'none'
  // If that port does not respond, assume that any member of the same cluster at the address is the original.
  return reports.some(report => report?.clusterId === stored.clusterId) ? 'presumed' : 'none'
}
