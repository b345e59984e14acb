/**
 * A member's certificates: the user's own, or one for a key that was made here. The server signs it, or this host does
 * if it was handed the key of etcd's CA.
 */
import { rm } from 'node:fs/promises'
import { isIP } from 'node:net'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { urlHost, isLoopback } from '../lib/net.ts'
import type { KeyFiles, MemberTls } from '../etcd/process/flags.ts'
import { chainsTo } from '../pki/authority.ts'
import { writeClusterCa } from '../pki/ca-files.ts'
import { MEMBER_PROFILE, renewalCause, createCsr, validatePeerCertificate } from '../pki/certificates.ts'
import { findCaBundle, findPair, pairPaths } from '../pki/discovery.ts'
import { readFileIfExists, readPair, writePair, writePublic, writeSecret } from '../pki/files.ts'
import { ensureLeaf, localNames } from '../pki/leaf.ts'
import type { JoinToken } from '../tokens/join-token.ts'
import { wordsOf } from './request.ts'
import type { MembershipGrant } from './request.ts'
import { memberCredentials, wayToJoinAnew } from './state-file.ts'
import type { MemberFile } from './state-file.ts'
import { postCertificateRequest } from '../api/client.ts'

/** How often a server is asked that does not sign. Another one may have let the member in a moment ago. */
const MAX_TRIES = 5
const RETRY_MS = 1_000

/** Locates a member's certificates in `--cert-dir`. If there is only one pair, it serves both ports. */
export function tlsIn (certDir: string): MemberTls {
  return {
    ca: findCaBundle(certDir),
    server: findPair(certDir, 'server', 'peer') ?? pairPaths(certDir, 'server'),
    peer: findPair(certDir, 'peer', 'server') ?? pairPaths(certDir, 'peer')
  }
}

/** etcd's CA, as the server has handed it out. Its key is there only if the token said so. */
export function memberCaFiles (dataDir: string): KeyFiles {
  return pairPaths(join(dataDir, 'pki'), 'ca')
}

/** What a server on this host needs to be the equal of the first one; there only if the token said so. */
export function clusterPkiPath (dataDir: string): string {
  return join(dataDir, 'pki', 'cluster')
}

/**
 * Stores the CAs from a join response, replacing those of an earlier membership.
 * @param isRecovery the member is rejoining after data loss. Its token may be spent and then yields no CA keys, so the
 * member keeps those it has
 */
export async function keepCas (
  dataDir: string, { ca, clusterCa }: Pick<MembershipGrant, 'ca' | 'clusterCa'>, isRecovery = false
): Promise<void> {
  if (ca === undefined) return
  const files = memberCaFiles(dataDir)
  if (isRecovery && ca.key === undefined && await readFileIfExists(files.cert) === ca.cert) return
  const clusterPkiDir = clusterPkiPath(dataDir)
  // Those of an earlier membership would not match.
  await rm(clusterPkiDir, { recursive: true, force: true })
  await (ca.key === undefined ? rm(files.key, { force: true }) : writeSecret(files.key, ca.key))
  await writePublic(files.cert, ca.cert)
  if (clusterCa !== undefined) await writeClusterCa(clusterPkiDir, clusterCa)
}

/**
 * Gets the member a certificate, unless the one on the disk still serves.
 * @param onUnrenewed called with the reason when the old one has to serve on
 * @returns undefined when the peer URL is not HTTPS, or the server has no CA
 * @throws Error when it has none that the other members accept
 */
export async function ensureTls (
  dataDir: string, member: MemberFile, onUnrenewed: (why: string) => void
): Promise<MemberTls | undefined> {
  const { peerUrl } = member
  const files = memberCaFiles(dataDir)
  const ca = peerUrl.startsWith('https:') ? await readFileIfExists(files.cert) : undefined
  // Where the member has used it before, it was lost, and comes again with the certificate.
  if (ca === undefined && member.etcd?.ca !== files.cert) return undefined
  const host = urlHost(peerUrl)
  // With all addresses of this host: the other members check from which one it calls them.
  const names = localNames([host]).filter(name => name === host || isIP(name) !== 0 || isLoopback(name))
  const own = pairPaths(join(dataDir, 'pki'), 'etcd')
  const tls = { ca: files.cert, server: own, peer: own }
  const signer = ca !== undefined && await readFileIfExists(files.key) !== undefined ? await readPair(files) : undefined
  if (signer !== undefined) {
    await ensureLeaf(own, signer, { ...MEMBER_PROFILE, names })
    return tls
  }

  const kept = ca === undefined ? undefined : await readPair(own).catch(() => undefined) // A broken pair is replaced.
  const flaw = kept === undefined || ca === undefined ? 'it is missing' : renewalCause(kept, ca, names)
  if (flaw === undefined) return tls
  const isGoodEnough = kept !== undefined && validatePeerCertificate(kept.cert, host) === undefined
  const made = await createCsr(names)
  const answer = await haveSigned(memberCredentials(member), made.request, ca, isGoodEnough ? 1 : MAX_TRIES)
  if ('cert' in answer) {
    if (ca === undefined) await writePublic(files.cert, answer.ca)
    await writePair(own, { cert: answer.cert, key: made.key })
    return tls
  }
  const why = `${own.cert} has to be renewed (${flaw}), but ${answer.message}`
  if (!isGoodEnough) throw new Error(why + waysOut(member, files))
  // The server omits some secondary addresses by policy, so their absence is not worth a warning.
  if (renewalCause(kept, ca ?? '', [host]) !== undefined) onUnrenewed(why)
  return tls
}

/** After a long time without power, the server itself may wait for members whose certificates have expired. */
function waysOut (member: MemberFile, { key }: KeyFiles): string {
  if (member.phase === 'admitted') return '' // It is given back, and the next start asks anew.
  const other = memberCredentials(member) === undefined
    ? wayToJoinAnew(member)
    : 'if the server has moved, start this member with a new token'
  return `: ${other}; or copy etcd's CA key (pki/etcd/ca.key in the data directory of the first host's server) ` +
    `to ${key}, start this member, and delete the copy`
}

/** @param ca the one that the certificate must be from; undefined for whichever signs */
async function haveSigned (
  access: JoinToken | undefined, request: string, ca: string | undefined, tries: number
): Promise<{ readonly cert: string, readonly ca: string } | { readonly message: string }> {
  if (access === undefined) return { message: 'member.json has no secret with which a server could be asked' }
  const reply = await postCertificateRequest(access, request).catch((error: unknown) => error as Error)
  const { certificate: cert, ca: theirs } = reply instanceof Error ? {} : reply.json ?? {}
  if (typeof cert === 'string' && typeof theirs === 'string') {
    // The member may have been started with a token of another cluster.
    return chainsTo(cert, ca ?? theirs) ? { cert, ca: theirs } : { message: `${access.server} has another CA` }
  }
  if (tries <= 1) return { message: reply instanceof Error ? reply.message : `${access.server} says: ${wordsOf(reply)}` }
  await pause(RETRY_MS)
  return haveSigned(access, request, ca, tries - 1)
}
