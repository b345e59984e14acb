/**
 * Makes sure before a join that this host can take part: the server finds it at its peer URL, and it finds the members.
 * One that was let in and could not run would keep everybody else out.
 */
import { randomUUID } from 'node:crypto'
import { statfs } from 'node:fs/promises'
import { dirname } from 'node:path'
import { serveChallenge } from '../../etcd/probe/challenge.ts'
import { parseFlags } from '../../etcd/process/flags.ts'
import { hostAddresses, urlHost } from '../../lib/net.ts'
import { resolveHost } from '../../lib/dns.ts'
import { formatSize } from '../../lib/size.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { JoinError, wordsOf } from '../request.ts'
import { possiblePeerUrls } from '../urls.ts'
import { connectAs, whyDistrusted } from '../peers.ts'
import { postJoin } from '../../api/client.ts'
import type { Reply } from '../../api/client.ts'

/** Node looks up only two names at a time, and name servers may be slow. */
const TRY_TIMEOUT_MS = 5_000

export interface Proof {
  /** The HMAC key for the reachability challenge at this host's peer URL. */
  readonly challenge: string
  /** Frees the port for etcd. */
  readonly end: () => Promise<void>
}

/**
 * Answers where etcd will listen for its peers.
 * @param args etcd's flags
 * @throws Error when a port is taken
 */
export async function beginProof (args: readonly string[]): Promise<Proof> {
  const challenge = randomUUID()
  const urls = (parseFlags(args).get('listen-peer-urls') ?? '').split(',')
  const ends = await Promise.all(urls.map(async url => serveChallenge(url, challenge)))
  return { challenge, async end () { await Promise.all(ends.map(async end => end())) } }
}

/**
 * Chooses a peer URL for a host whose user gives none.
 * @param before that of a try before
 * @returns one at which the server finds this host, or else the likeliest
 */
export async function choosePeerUrl (token: JoinToken, node: string, before: string | undefined): Promise<string> {
  const urls = await possiblePeerUrls(token.server, before)
  // The server knows whether the members of this cluster use TLS between them.
  const withoutTls = urls.map(url => url.replace(/^https:/, 'http:'))
  for (const url of new Set([...urls, ...withoutTls])) {
    const proof = await beginProof([`--listen-peer-urls=${url}`]).catch((error: unknown) => error as Error)
    if (proof instanceof Error) {
      // Then the user is told to free the port. Otherwise it is no address of this host any more.
      if ((proof as NodeJS.ErrnoException).code === 'EADDRINUSE') return url
      continue
    }
    const ask = { node, peerAddress: url, challenge: proof.challenge }
    const options = { waitS: 0, dryRun: true, signal: AbortSignal.timeout(TRY_TIMEOUT_MS) }
    const reply = await postJoin(token, ask, options).catch(() => undefined).finally(proof.end)
    if (reply === undefined) break
    if (reply.status === 200 && reply.json?.['reason'] !== 'JoinerUnreachable') return url
  }
  return urls[0] ?? ''
}

/**
 * @param trial the server's answer to a dry run
 * @param args etcd's flags
 * @returns what is in the way, and may pass: names, routes and firewalls can change
 * @throws NotLetIn when it will not pass
 */
export async function whyUnfit ({ json = {}, ...reply }: Reply, args: readonly string[]): Promise<string | undefined> {
  const flags = parseFlags(args)
  const peerUrl = flags.get('initial-advertise-peer-urls') ?? ''
  if (json['reason'] === 'JoinerUnreachable') return `${wordsOf({ json, ...reply })}: ${waysToBeFound(peerUrl)}`
  const hasCertificate = flags.has('peer-cert-file')
  const needsCertificate = peerUrl.startsWith('https:') && !hasCertificate && flags.get('peer-auto-tls') !== 'true'
  if (json['ca'] === false && needsCertificate) {
    throw new JoinError('this server does not have the key of etcd\'s CA, so it cannot issue certificates: ' +
      'ask one that does (see docs/security.md), or give this member its certificates with --cert-dir')
  }
  const { certificateError } = json
  if (typeof certificateError === 'string' && needsCertificate) throw new JoinError(certificateError)
  const told = json['peerUrls']
  // Older servers say only the first URL of each member, or nothing.
  const members = Array.isArray(told) ? told.map(urls => [urls].flat().map(String)) : []
  const { databaseBytes } = (json['etcd'] ?? {}) as { readonly databaseBytes?: unknown }
  const full = await whyNoRoom(flags.get('data-dir'), typeof databaseBytes === 'number' ? databaseBytes : 0)
  if (full !== undefined) return full
  const distrust = hasCertificate ? await whyDistrusted(args, members.flat()) : undefined
  if (distrust !== undefined) throw new JoinError(distrust)
  return whyOutOfReach(members, args)
}

/**
 * etcd reserves it for its log when it starts, and soon once more (wal.SegmentSizeBytes). It ends when there is no room
 * for that.
 */
const LOG_BYTES = 2 * 64 * 1024 ** 2

/** @param etcdDir in the member's directory, which exists */
async function whyNoRoom (etcdDir: string | undefined, databaseBytes: number): Promise<string | undefined> {
  if (etcdDir === undefined) return undefined
  const directory = dirname(etcdDir)
  const { bavail, bsize } = await statfs(directory)
  const [free, needed] = [bavail * bsize, LOG_BYTES + databaseBytes]
  if (free >= needed) return undefined
  return `only ${formatSize(free)} are free in ${directory}, and etcd needs ${formatSize(needed)} to begin with: ` +
    'make room, or use another --data-dir'
}

function waysToBeFound (peerUrl: string): string {
  const others = hostAddresses().filter(address => !peerUrl.includes(address))
  return `open that port in the firewalls between them, or give another address with --peer-url${
    others.length === 0 ? '' : ` (this host also has ${others.join(', ')})`}`
}

/** A voter that reaches the leader but not the others costs the quorum when that leader fails. */
async function whyOutOfReach (
  members: ReadonlyArray<readonly string[]>, args: readonly string[]
): Promise<string | undefined> {
  const peerPorts = await connectAs(args)
  try {
    const reasons = await Promise.all(members.map(async urls => {
      const answers = urls.map(async url => peerPorts.get(url, '/version', TRY_TIMEOUT_MS))
      if ((await Promise.all(answers)).some(answer => answer !== undefined)) return undefined
      const hosts = urls.map(urlHost)
      const isKnown = (await Promise.all(hosts.map(resolveHost))).flat().length > 0
      return isKnown
        ? `this host does not reach the member at ${urls.join(' or ')}, though the server does: ` +
        'open that port in the firewalls'
        : `this host does not know the name ${hosts.join(' or ')} of a member: add it to DNS or /etc/hosts`
    }))
    return reasons.find(reason => reason !== undefined)
  } finally {
    peerPorts.close()
  }
}
