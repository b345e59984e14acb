/** Asks this host's etcd and the other members at their peer ports, which answer without a quorum. */
import { readFile } from 'node:fs/promises'
import { quorum } from '../admission/rules/quorum.ts'
import { memberIdFromHex } from '../admission/rules/types.ts'
import { parseFlags } from '../etcd/process/flags.ts'
import { createEtcdHttpClient, fetchPeerMembers } from '../etcd/probe/peer-port.ts'
import type { PeerMembers, EtcdHttpClient } from '../etcd/probe/peer-port.ts'
import { wayToJoinAnew } from './state-file.ts'
import type { MemberFile } from './state-file.ts'

/** Time allowed for one answer. */
export const LOOK_TIMEOUT_MS = 1_000

/** @param args etcd's flags: the other members' peer ports accept its certificate */
export async function connectAs (args: readonly string[]): Promise<EtcdHttpClient> {
  const flags = parseFlags(args)
  const files = ['peer-trusted-ca-file', 'peer-cert-file', 'peer-key-file'].map(name => flags.get(name))
  const [ca, cert, key] = await Promise.all(files.map(async file => {
    return file === undefined ? undefined : readFile(file, 'utf8')
  }))
  return createEtcdHttpClient({ ca, cert, key })
}

/**
 * Finds the certificate because of which etcd "cannot fetch cluster info", which does not name it.
 * @param args the flags that etcd is started with
 * @param urls the other members' peer URLs
 * @returns what is wrong with it; undefined when no certificate is in the way, and the next start may succeed
 */
export async function whyDistrusted (
  args: readonly string[], urls: readonly string[]
): Promise<string | undefined> {
  const flags = parseFlags(args)
  const ownCert = flags.get('peer-cert-file') ?? 'which has none'
  const ownCa = flags.get('peer-trusted-ca-file') ?? 'the CAs of this host'
  const peerPorts = await connectAs(args)
  try {
    const problems = await Promise.all(urls.map(async url => {
      const answer = await peerPorts.get(url, '/version', LOOK_TIMEOUT_MS)
      if (answer === 'unidentified') {
        return `${url} does not take the certificate of this member, ${ownCert}: ` +
          'it must be from the cluster\'s CA, and name this host'
      }
      const { tlsError: distrust } = answer ?? {}
      return distrust === undefined ? undefined : `the certificate of ${url} ${distrust} (checked against ${ownCa})`
    }))
    // etcd needs one answer only. A member without a certificate problem may give it next time.
    return problems.includes(undefined) ? undefined : problems[0]
  } finally {
    peerPorts.close()
  }
}

/** @returns the peer URLs of the initial cluster in etcd's flags, without its own */
export function othersIn (args: readonly string[]): string[] {
  const flags = parseFlags(args)
  const own = flags.get('initial-advertise-peer-urls')
  const entries = (flags.get('initial-cluster') ?? '').split(',')
  return entries.map(entry => entry.slice(entry.indexOf('=') + 1)).filter(url => url !== own)
}

/**
 * @param others the peer URLs of each other member
 * @returns the cluster as each of them knows it; undefined for those that do not answer
 */
export async function askOthers (
  peerPorts: EtcdHttpClient, others: ReadonlyArray<readonly string[]>
): Promise<Array<PeerMembers | undefined>> {
  return Promise.all(others.map(async urls => {
    const answers = await Promise.all(urls.map(async url => fetchPeerMembers(peerPorts, url, LOOK_TIMEOUT_MS)))
    return answers.find(answer => answer !== undefined)
  }))
}

/**
 * Finds out whether the other members have become another cluster. A restore from a backup gives the cluster a new ID,
 * and a member that was left out keeps looking for the old one. A single host that began a cluster of its own is no
 * reason to stop: the others can be a quorum without it.
 * @param others what they answer
 * @returns why this member cannot have a quorum any more; undefined when it can
 */
export function whyStrayed (
  member: MemberFile, others: ReadonlyArray<PeerMembers | undefined>
): string | undefined {
  const { node, clusterId } = member
  if (clusterId === undefined) return undefined
  const strangers = others.flatMap(other => other === undefined || other.clusterId === clusterId ? [] : other.clusterId)
  const voters = others.length + 1
  if (strangers.length === 0 || voters - strangers.length >= quorum(voters)) return undefined
  return `${node} belongs to the cluster ${clusterId}, but the others are now the cluster ${strangers[0]}, ` +
    `as after a restore from a backup: its etcd must not run any more; ${wayToJoinAnew(member)}`
}

/**
 * For an etcd that somebody else starts, so that nobody here can watch it.
 * @param args the flags that etcd will be started with
 * @returns whether this member was removed: then its etcd would end at every start
 * @throws Error when most of the other voters are another cluster now
 */
export async function isRemoved (
  member: MemberFile,
  args: readonly string[],
  others: ReadonlyArray<readonly string[]>
): Promise<boolean> {
  const peerPorts = await connectAs(args)
  try {
    const answers = await askOthers(peerPorts, others)
    const strayed = whyStrayed(member, answers)
    if (strayed !== undefined) throw new Error(strayed)
    const id = memberIdFromHex(member.memberId ?? '')
    const without = answers.filter(answer => {
      const { clusterId, members = [] } = answer ?? {}
      return clusterId === member.clusterId && members.length > 0 && members.every(other => other.id !== id)
    })
    // A single one may not know of this member yet.
    return id !== undefined && without.length > others.length / 2
  } finally {
    peerPorts.close()
  }
}
