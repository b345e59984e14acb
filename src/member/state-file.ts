/** This host's note of its member: `member.json` beside etcd's data, written atomically. */
import { existsSync } from 'node:fs'
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import writeFileAtomic from 'write-file-atomic'
import type { JoinToken } from '../tokens/join-token.ts'
import { formatMemberToken } from '../tokens/member-secret.ts'

/**
 * How far the member has come.
 * - intended: it asks to join, or is about to.
 * - admitted: the server let it in; its etcd has not started.
 * - started: its etcd may have taken part, so data that is missing now was lost.
 * - joined: it has been a voter.
 * - left: it was taken out of the cluster on purpose.
 */
export type MemberPhase = 'intended' | 'admitted' | 'started' | 'joined' | 'left'

export interface MemberFile {
  readonly node: string
  readonly peerUrl: string
  readonly clientUrl: string
  readonly phase: MemberPhase
  /** Both IDs are hexadecimal, and known once it was let in. */
  readonly memberId?: string
  readonly clusterId?: string
  /** The minor version of the etcd that last ran on its data, such as `3.5`. */
  readonly etcdVersion?: string | undefined
  /** etcd's flags that it has in common with the other members. */
  readonly clusterFlags?: readonly string[]
  /** Proves to the server that this is the member; see src/tokens/member-secret.ts. */
  readonly secret?: string | undefined
  /** Where it was let in, and the CA that the server's certificate is checked against, PEM. */
  readonly server?: { readonly url: string, readonly ca: string } | undefined
  /** How clients on this host reach it, once it was started; the others are PEM files. */
  readonly etcd?: {
    readonly endpoint: string
    readonly ca: string | undefined
    readonly cert: string | undefined
    readonly key: string | undefined
  }
}

/** Returns the path of `member.json` in a member's directory. */
export function memberFilePath (dataDir: string): string {
  return join(dataDir, 'member.json')
}

/** @returns undefined when the file is missing or unusable: then etcd's data decides */
export async function readMemberFile (dataDir: string): Promise<MemberFile | undefined> {
  let text: string
  try {
    text = await readFile(memberFilePath(dataDir), 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }
  try {
    const { phase, ...member } = JSON.parse(text) as Omit<MemberFile, 'phase'> & Partial<MemberFile>
    const { node, peerUrl, clientUrl } = member
    if (typeof node !== 'string' || !URL.canParse(peerUrl) || !URL.canParse(clientUrl)) return undefined
    // Version 0.1 wrote no phase.
    return { ...member, phase: phase ?? (member.clusterId === undefined ? 'intended' : 'started') }
  } catch {
    return undefined
  }
}

export async function writeMemberFile (dataDir: string, member: MemberFile): Promise<MemberFile> {
  // A restart changes nothing here, and must not fail on a full disk.
  if (isDeepStrictEqual(await readMemberFile(dataDir), JSON.parse(JSON.stringify(member)))) return member
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  await writeFileAtomic(memberFilePath(dataDir), `${JSON.stringify(member, undefined, 2)}\n`, { mode: 0o600 })
  return member
}

/** Marks the place of a member that is still to join, so that a server on this host does not begin a cluster. */
export async function reserveMemberDir (dataDir: string): Promise<void> {
  await writeFile(memberFilePath(dataDir), '{}\n', { flag: 'wx', mode: 0o600 }).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
  })
}

export function isMemberDirReserved (dataDir: string): boolean {
  return existsSync(memberFilePath(dataDir))
}

export async function removeMemberFile (dataDir: string): Promise<void> {
  await rm(memberFilePath(dataDir), { force: true })
}

/** The member's name for `--move-aside`. */
export function moveAsideId (member: MemberFile | undefined): string {
  return member?.memberId ?? 'unknown'
}

export function wayToJoinAnew (member: MemberFile | undefined): string {
  return `to join again, run \`lockkeeper join --move-aside ${moveAsideId(member)} TOKEN\` (it renames the old data)`
}

/** The same node at the same URLs, without a membership. */
export function withoutMembership ({ node, peerUrl, clientUrl, secret }: MemberFile): MemberFile {
  return { node, peerUrl, clientUrl, secret, phase: 'intended' }
}

/** With what the member itself asks the server; undefined before it was let in, and where it has no secret. */
export function memberCredentials ({ server, secret, memberId }: MemberFile): JoinToken | undefined {
  if (server === undefined || secret === undefined || memberId === undefined) return undefined
  return { server: server.url, ca: server.ca, bearer: formatMemberToken(memberId, secret) }
}
