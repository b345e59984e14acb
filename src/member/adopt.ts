/** Takes over the data of a member that somebody else ran on this host, or whose note was lost. */
import { parsePeerUrl } from '../admission/rules/peer-url.ts'
import { parseFlags } from '../etcd/process/flags.ts'
import { readLocalMember } from '../etcd/storage/local-member.ts'
import { UsageError } from '../lib/errors.ts'
import type { JoinAsk } from './request.ts'
import type { LetInOptions } from './membership.ts'
import { wayToJoinAnew } from './state-file.ts'
import type { MemberFile } from './state-file.ts'
import { ensureTls, tlsIn } from './certificates.ts'
import { findEtcdDataDir } from './directory.ts'
import { chooseClientUrl } from './urls.ts'
import { checkStart } from './preflight/etcd-config.ts'
import { argsFor } from './runners/child-process.ts'
import { postJoin } from '../api/client.ts'

/** @throws UsageError when the data does not say which member it is, or cannot be used here */
export async function takeOverData (options: LetInOptions, dataDir: string): Promise<MemberFile> {
  const { name, peerUrl, binary, etcdFlags, certDir, tell } = options
  const own = await readLocalMember(findEtcdDataDir(dataDir))
  const [knownUrl] = own?.peerUrls ?? []
  const wayOut = wayToJoinAnew(undefined)
  if (own === undefined || knownUrl === undefined) {
    throw new UsageError(`${dataDir} has etcd data that does not show which member it belongs to; ${wayOut}`)
  }
  const hasOtherName = name !== undefined && name !== own.name
  const hasOtherUrl = peerUrl !== undefined && !own.peerUrls.some(url => isSame(url, peerUrl))
  if (hasOtherName || hasOtherUrl) {
    throw new UsageError(`${dataDir} has the data of ${own.name} at ${own.peerUrls.join(', ')}: ` +
      'omit --name and --peer-url to continue as that member, or use another --data-dir')
  }

  const wanted = await clusterOfToken(options, { node: own.name, peerAddress: knownUrl })
  if (wanted !== undefined && wanted !== own.clusterId) {
    throw new UsageError(`${dataDir} has the data of ${own.name} in another cluster (${own.clusterId}) ` +
      `than the token's (${wanted}); ${wayOut}`)
  }
  // A single member is its own quorum, and would run as a second cluster (k0s #5149).
  if (wanted === undefined && own.otherPeerUrls.length === 0) {
    throw new UsageError(`${dataDir} has the data of a cluster that has no other member, ` +
      'and no server confirms that it is the one to join: ' +
      `give a token, and make sure that its server can be reached; or, ${wayOut}`)
  }

  const member: MemberFile = {
    node: own.name,
    peerUrl: knownUrl,
    clientUrl: own.clientUrls[0] ?? await chooseClientUrl(knownUrl, undefined),
    // Even for a learner: this joiner did not get the membership, so it must not give it back.
    phase: 'joined',
    memberId: own.id,
    clusterId: own.clusterId
  }
  const onUnrenewed = (why: string): void => { tell({ kind: 'warning', message: why }) }
  const tls = certDir === undefined ? await ensureTls(dataDir, member, onUnrenewed) : tlsIn(certDir)
  if (knownUrl.startsWith('https:') && tls === undefined && !parseFlags(etcdFlags).has('peer-cert-file')) {
    throw new UsageError(`${own.name} uses TLS between members: ` +
      'give its certificates with --cert-dir, such as /etc/kubernetes/pki/etcd')
  }
  // Fails if the member's former etcd still runs.
  await checkStart(binary, argsFor(member, { dataDir, tls, initialCluster: undefined, etcdFlags }))
  tell({ kind: 'taken-over', node: own.name, memberId: own.id, peerUrl: knownUrl })
  return member
}

/**
 * Asks the token's server for its cluster, and changes nothing there.
 * @returns the cluster's ID, hexadecimal; undefined without a token or an answer
 */
async function clusterOfToken ({ token, signal }: LetInOptions, ask: JoinAsk): Promise<string | undefined> {
  const reply = await token().then(async known => {
    return postJoin(known, ask, { waitS: 0, dryRun: true, signal })
  }).catch(() => undefined)
  const clusterId = reply?.json?.['clusterId']
  return typeof clusterId === 'string' ? clusterId : undefined
}

function isSame (a: string, b: string): boolean {
  const [one, other] = [parsePeerUrl(a), parsePeerUrl(b)]
  return one.ok && other.ok && one.url === other.url
}
