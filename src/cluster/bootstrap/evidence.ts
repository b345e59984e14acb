/** Gathers the facts for `decideBootstrap`. Changes nothing. */
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { isLocked } from '../../lib/directory-lock.ts'
import { formatUrl, isLoopback, urlHost } from '../../lib/net.ts'
import type { MemberConfig } from '../../member/etcd/config.ts'
import { listenForFormerPeers } from '../../member/etcd/former-peers.ts'
import { fallbackPeerPort } from '../../member/etcd/urls.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { ignoreInaccessible, listOwnMemberDirs, serviceMemberDir } from '../../member/state/discovery.ts'
import { findForeignEtcdDirs } from '../../member/state/foreign-data.ts'
import { asMemberOwner, isMemberDirReserved, readMemberFile } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { asServerOwner, readServerFile, serverFilePath } from '../../server/server-file.ts'
import { canBootstrapIn } from './bootstrap.ts'
import type { HostEvidence } from './rules.ts'

/**
 * Lists the traces of a cluster in this host's files, starting with those in `memberDir`.
 * @param memberDir the directory for the first member
 * @param serverDir the server's data directory
 * @throws Error if a directory is unreadable, because it may hide a member
 */
export async function gatherEvidence (memberDir: MemberDir, serverDir: string): Promise<HostEvidence[]> {
  // Without our state file, the directory beside the server's belongs to another program, and may be unreadable.
  const serviceDirs = [serviceMemberDir(serverDir)].filter(isMemberDirReserved)
  const otherDirs = [...listOwnMemberDirs(serverDir), ...serviceDirs].filter(dir => dir.path !== memberDir.path)
  const found: Array<HostEvidence | undefined> = []
  for (const dir of [memberDir, ...otherDirs]) {
    found.push(await asMemberOwner(dir, async () => findMemberEvidence(dir)))
  }
  found.push(await asServerOwner(serverDir, async () => inspectServerDir(serverDir)))
  found.push(...await asServerOwner(serverDir, async () => findForeignData(serverDir)))
  return found.filter(evidence => evidence !== undefined)
}

async function findForeignData (serverDir: string): Promise<HostEvidence[]> {
  const memberDirs = listOwnMemberDirs(serverDir)
  const isOurs = (dir: string): boolean => memberDirs.some(({ path }) => path === dirname(dir))
  const etcdDirs = existsSync(serverDir) ? await findForeignEtcdDirs(serverDir) : []
  return etcdDirs.filter(dir => !isOurs(dir)).map(dir => ({ kind: 'foreign-data', dir }))
}

/**
 * Lists the data of another program in etcd's usual directory, such as /var/lib/etcd. The new member would take that
 * etcd's ports, and with them its clients.
 */
export async function findNeighboringData (serverDir: string): Promise<HostEvidence[]> {
  const dir = serviceMemberDir(serverDir)
  if (!existsSync(dir.path) || isMemberDirReserved(dir)) return []
  return (await findForeignEtcdDirs(dir.path)).map(etcdDir => ({ kind: 'foreign-data', dir: etcdDir }))
}

async function findMemberEvidence (memberDir: MemberDir): Promise<HostEvidence | undefined> {
  const dir = memberDir.path
  if (canBootstrapIn(memberDir)) {
    const hasLock = await isLocked(dir).catch(ignoreInaccessible)
    return hasLock === true ? { kind: 'locked', dir } : undefined
  }
  if (memberDir.hasForeignData()) return { kind: 'foreign-data', dir }
  const member = await readMemberFile(memberDir)
  if (member?.phase === 'left') return { kind: 'member-left', dir, node: member.node, memberId: member.memberId }
  if (!hasWal(memberDir.findEtcdDir())) return { kind: 'state-without-data', dir }
  return { kind: member === undefined ? 'data-without-state' : 'member', dir }
}

/** Only `server.json` counts. Certificates do not, because a failed first start also leaves them behind. */
async function inspectServerDir (dir: string): Promise<HostEvidence | undefined> {
  const server = await readServerFile(dir)
  if (server?.memberDir !== undefined) return { kind: 'served-member', dir, memberDir: server.memberDir }
  if (!existsSync(serverFilePath(dir))) return undefined
  return { kind: 'served-etcd', dir, endpoints: server?.etcd.endpoints ?? [] }
}

interface FormerPeerWatch {
  /**
   * Returns the result of the latest period, or undefined during the first, which takes a few seconds.
   * @throws Error if the port could not be bound
   */
  readonly read: () => readonly HostEvidence[] | undefined
  /** Frees the port. */
  readonly stop: () => Promise<void>
}

/** Listens for members that expect this host where the first member would listen, until it is stopped. */
export function watchFormerPeers (memberDir: MemberDir, config: MemberConfig, signal: AbortSignal): FormerPeerWatch {
  const stopped = new AbortController()
  const until = AbortSignal.any([signal, stopped.signal])
  let latest: readonly HostEvidence[] | undefined
  let failure: { readonly error: unknown } | undefined
  async function listen (): Promise<void> {
    while (!until.aborted) latest = await findFormerPeers(memberDir, config, until)
  }
  const ended = listen().catch((error: unknown) => { if (!until.aborted) failure = { error } })
  return {
    read () {
      if (failure !== undefined) throw failure.error
      return latest
    },
    async stop () {
      stopped.abort()
      await ended
    }
  }
}

async function findFormerPeers (
  memberDir: MemberDir, { name: node, peerUrl, listenPeerUrls }: MemberConfig, signal: AbortSignal
): Promise<HostEvidence[]> {
  const [listenUrl = peerUrl] = listenPeerUrls
  const fallbackUrl = formatUrl('https', urlHost(peerUrl), fallbackPeerPort(memberDir))
  // A lost member may have used the fallback port even if the standard port is available now.
  const hasFallback = isLoopback(urlHost(peerUrl)) && new URL(listenUrl).port !== new URL(fallbackUrl).port
  const [peersAtFallback, peers] = await Promise.all([
    hasFallback ? listenForFormerPeers(fallbackUrl, signal).catch(() => []) : [], // Another program may have the port.
    listenForFormerPeers(listenUrl, signal)
  ])
  signal.throwIfAborted()
  return [{ peerUrl: fallbackUrl, addresses: peersAtFallback }, { peerUrl, addresses: peers }]
    .filter(({ addresses }) => addresses.length > 0)
    .map(dialed => ({ kind: 'former-peers', node, ...dialed }))
}
