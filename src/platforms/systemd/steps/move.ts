import { verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { waitUntil } from '../../../cluster/plan/wait.ts'
import { dial } from '../../../lib/dial.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import { isLocalAddress, urlHost, urlPort } from '../../../lib/net.ts'
import { readTcpConnections } from '../../../lib/tcp-table.ts'
import { READ_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import type { ExtraFlags } from '../../../member/etcd/config.ts'
import { warnIfUnregistered } from '../../../member/join/address-change.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { asMemberOwner, readMemberFile } from '../../../member/state/member-file.ts'
import { ignoreUnreadableData } from '../../../member/storage/data-file.ts'
import { readLocalMember } from '../../../member/storage/local-member.ts'
import { SYSTEMD_REMEDIES } from '../platform.ts'

/** Peers redial several times per second once they have learned the new URL. */
const CONNECT_TIMEOUT_MS = 20_000

/** Returns a message with a remedy if etcd would serve a peer URL with another scheme. */
export function describeSchemeMismatch (peerUrl: string, extraFlags: ExtraFlags): string | undefined {
  const listenUrls = listListenUrls(peerUrl, extraFlags)
  const onSamePort = listenUrls.filter(url => urlPort(url) === urlPort(peerUrl))
  // NAT may forward the peer URL to any port.
  const candidates = onSamePort.length > 0 ? onSamePort : listenUrls
  if (candidates.some(url => url.startsWith(new URL(peerUrl).protocol))) return undefined
  return `the peer URL is ${peerUrl}, but etcd listens on ${candidates.join(', ')}. Rerun this command, and append ` +
    '-- --listen-peer-urls=URL with the peer URL\'s scheme'
}

function listListenUrls (peerUrl: string, { values }: ExtraFlags): string[] {
  return (values.get('listen-peer-urls')?.split(',') ?? [peerUrl]).filter(url => URL.canParse(url))
}

/** Returns a step that warns if the cluster lists another peer URL, which a stopped member may not have known. */
export function comparePeerUrlStep (memberDir: MemberDir): Step {
  return verifyStep('compare the member\'s peer URL with the cluster\'s', async ({ onEvent }) => {
    await asMemberOwner(memberDir, async () => {
      const member = await readMemberFile(memberDir)
      // etcd is running, so its files may change while they are read.
      const stored = await readLocalMember(memberDir.findEtcdDir()).catch(ignoreUnreadableData)
      if (member !== undefined && stored !== undefined) warnIfUnregistered(member, stored, SYSTEMD_REMEDIES, onEvent)
    })
  })
}

/** Returns a step that waits for a peer's connection. The move is kept either way, because the cluster has its URL. */
export function verifyMoveStep (memberDir: MemberDir, peerUrl: string, extraFlags: ExtraFlags): Step {
  const { values } = extraFlags
  const ports = listListenUrls(peerUrl, extraFlags).map(urlPort)
  return verifyStep(`confirm that the other members can reach ${peerUrl}`, async transaction => {
    transaction.checkpoint(`The member has moved to ${peerUrl}. To move it again, rerun with another --peer-url`)
    // The checks below see only TCP connections, which succeed with either scheme.
    const mismatch = describeSchemeMismatch(peerUrl, extraFlags)
    if (mismatch !== undefined) throw new LockkeeperError(mismatch, { code: 'MoveUnverified' })
    const stored = await asMemberOwner(memberDir, async () => readLocalMember(memberDir.findEtcdDir()))
    if (stored?.otherPeerUrls.length === 0) return
    const deadlineMs = performance.now() + CONNECT_TIMEOUT_MS
    await waitUntil(async () => {
      const inbound = (await readTcpConnections()).filter(({ localPort }) => ports.includes(localPort))
      if (inbound.some(({ remoteAddress }) => !isLocalAddress(remoteAddress))) return { ok: true }
      const message = 'no member has connected. Check the routes and firewalls'
      if (performance.now() >= deadlineMs) throw new LockkeeperError(message, { code: 'MoveUnverified' })
      return { ok: false, message }
    }, transaction)
    // With explicit listen URLs, that connection may have been made to the previous peer URL.
    if (!values.has('listen-peer-urls') || (await dial(peerUrl, READ_TIMEOUT_MS)).port === 'open') return
    const problem = `this host cannot connect to ${peerUrl}`
    if (isLocalAddress(urlHost(peerUrl))) {
      throw new LockkeeperError(problem, { code: 'MoveUnverified', hint: 'Check that --listen-peer-urls covers it' })
    }
    const message = `the move is unconfirmed: ${problem}, which is normal only behind NAT. Run \`lockkeeper doctor\` ` +
      'on another member'
    transaction.onEvent({ kind: 'warning', code: 'AddressNotLocal', message })
  })
}
