/** The commands with which an operator chooses between two clusters: `lockkeeper fence` and `member unfence`. */
import { Command } from 'commander'
import { hexId, memberId } from '../../admission/rules/types.ts'
import { FenceNotice } from '../../api/schemas.ts'
import { clusterOptions, memberOptions } from '../../config/options.ts'
import type { ClusterFlags, JoinFlags } from '../../config/options.ts'
import { path } from '../../config/parse.ts'
import { findRivals, readClusterFences } from '../../doctor/recovery.ts'
import { findRunningClusters } from '../../etcd/probe/clusters.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { LockkeeperError, RefusedError, UsageError } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { isAuthentic } from '../../member/fencing/fence.ts'
import { saveRecords } from '../../member/fencing/files.ts'
import { listFencedHosts, orderStop, supersede } from '../../member/fencing/orders.ts'
import type { KeyedCluster, Successor } from '../../member/fencing/orders.ts'
import { deleteConflict, putFenceRecord } from '../../member/fencing/records.ts'
import { confirmQuorum } from '../../member/fencing/state.ts'
import { memberCaFiles, readCaKey } from '../../member/state/certificates.ts'
import { isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import { requireView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { confirm } from '../confirm.ts'
import { selectMemberDir } from '../member-dir.ts'
import { withOptions } from '../options.ts'
import { choosePlatform } from '../platform.ts'
import { dropPrivilegesForNode } from '../state-owner.ts'

/** Members whose server this host cannot reach get the notice from their peers within a few seconds. */
const STOP_TIMEOUT_MS = 15_000
const POLL_INTERVAL_MS = 1_000

interface FenceFlags extends ClusterFlags {
  readonly caKey?: string
  readonly yes?: true
}

interface UnfenceFlags extends Pick<JoinFlags, 'name' | 'dataDir'> {
  readonly force?: true
}

interface FenceRequest {
  readonly clusterId: string
  /** The PEM key of that cluster's etcd CA, if it differs from this one's. */
  readonly caKey: string | undefined
  readonly assumeYes: boolean
}

/** Creates the `lockkeeper fence` command. */
export function fenceCommand (): Command {
  const command = new Command('fence')
    .summary('resolve a split brain: keep this cluster, and stop the other one')
    .description('Run this on a node of the cluster that you keep. Stops the members of the other cluster that it ' +
      'can reach, even if they are serving, and keeps them from starting. Their data is not changed. ' +
      '`lockkeeper doctor` shows both IDs.')
    .argument('<cluster-id>', 'the ID of the cluster to stop')
    .option('--ca-key <file>', 'the key of the other cluster\'s etcd CA, if it differs after --new-ca', path)
    .option('-y, --yes', 'skip the confirmation prompt')
  return withOptions(command, clusterOptions()).action(async (clusterId: string, flags: FenceFlags) => {
    // The service's user may not be allowed to read the file.
    const caKey = flags.caKey === undefined ? undefined : await readCaKey(flags.caKey)
    await withCluster({ ...flags, dataDir: dropPrivilegesForNode(flags.dataDir) }, async cluster => {
      const peerClient = createEtcdHttpClient(cluster.peerCredentials)
      const request = { clusterId: clusterId.toLowerCase(), caKey, assumeYes: flags.yes === true }
      await fence(cluster, peerClient, request).finally(peerClient.close)
    })
  })
}

/** The two clusters between which the operator has chosen. */
interface Choice {
  readonly dataDir: string
  readonly member: AdmittedMember
  readonly target: KeyedCluster
  readonly successor: Successor
}

async function fence (cluster: Cluster, peerClient: EtcdHttpClient, request: FenceRequest): Promise<void> {
  const { store } = cluster.deps
  const { clusterId, assumeYes } = request
  const choice = await prepareChoice(cluster, peerClient, request)
  const { target, successor } = choice
  const question = `Stop cluster ${clusterId} (${target.peerUrls.join(', ')})? Its data is kept, but not merged.`
  await confirm(question, assumeYes)
  await requireQuorum(cluster)
  const platform = choosePlatform(choice.dataDir)
  const issue = (atMs: number): FenceNotice => supersede(target, successor, atMs).notice
  const claimedAtMs = await platform.recordChoice(successor.clusterId, issue)
  const { runningHosts, fencedHosts } = await retryUntilOk(
    async () => stopTarget(cluster, peerClient, choice, claimedAtMs ?? Date.now()),
    { intervalMs: POLL_INTERVAL_MS, timeoutMs: STOP_TIMEOUT_MS }
  )
  if (runningHosts.length > 0) {
    throw new LockkeeperError(`members of cluster ${clusterId} are still running. Stop them on ` +
      `${runningHosts.join(', ')}: ${platform.remedies.stopNodes}. Then run this again`,
    { code: 'SplitBrain' })
  }
  const cleared = await deleteConflict(store, clusterId)
  if (!cleared.ok) {
    throw new LockkeeperError(`cannot clear the alert: ${cleared.failure.message}. Run this command again`)
  }
  process.stdout.write(`${describeOutcome(target, fencedHosts)} To add its nodes to this cluster, ` +
    `${platform.remedies.addFencedNodes}.\n`)
}

/** A cluster that has been fenced in turn, even during the prompt or between two attempts, must not stop another. */
async function requireQuorum ({ deps }: Cluster): Promise<void> {
  if (await confirmQuorum(deps.store)) return
  throw new RefusedError('refusing to fence: cannot confirm that this cluster has quorum. Run `lockkeeper status`')
}

/** Sends the orders once, and stores their notice. A repeat has a later time, which no member has served beyond. */
async function stopTarget (
  cluster: Cluster, peerClient: EtcdHttpClient, { dataDir, member, target, successor }: Choice, atMs: number
): Promise<{ readonly ok: boolean, readonly runningHosts: string[], readonly fencedHosts: string[] }> {
  await requireQuorum(cluster)
  const record = supersede(target, successor, atMs)
  const deliveries = await orderStop(target, record.notice)
  const fencedHosts = listFencedHosts(deliveries)
  const isRejected = deliveries.some(({ outcome }) => outcome === 'bad-signature')
  if (isRejected && fencedHosts.length === 0) throw otherCaError(target.clusterId)
  await saveRecords(dataDir, member, [record])
  const stored = await putFenceRecord(cluster.deps.store, record)
  if (!stored.ok) throw new LockkeeperError(`cannot store the fence: ${stored.failure.message}. Run this command again`)
  const clusters = await findRunningClusters(peerClient, target.peerUrls)
  const running = clusters.find(({ clusterId }) => clusterId === target.clusterId)?.responses ?? []
  return { ok: running.length === 0, runningHosts: running.map(({ url }) => urlHost(url)), fencedHosts }
}

function describeOutcome ({ clusterId, peerUrls }: KeyedCluster, fencedHosts: readonly string[]): string {
  const unconfirmed = [...new Set(peerUrls.map(urlHost))].filter(host => !fencedHosts.includes(host))
  if (unconfirmed.length === 0) return `Fenced cluster ${clusterId}.`
  return `Issued a notice against cluster ${clusterId}. These hosts did not confirm it: ${unconfirmed.join(', ')}. ` +
    'A member there stops when it gets the notice, unless its cluster has served since. Then run this command again.'
}

/** Looks up a cluster that this one knows of, and the keys with which to fence it. */
async function prepareChoice (
  cluster: Cluster, peerClient: EtcdHttpClient, { clusterId, caKey }: FenceRequest
): Promise<Choice> {
  const dataDir = cluster.node?.memberDir
  const member = dataDir === undefined ? undefined : await readMemberFile(dataDir)
  if (dataDir === undefined || !isAdmitted(member) || member.standalone !== true) {
    throw new UsageError('cannot fence: run this command on a node of a standalone cluster', { code: 'NotStandalone' })
  }
  const ownKey = await readCaKey(memberCaFiles(dataDir).key)
  const view = await requireView(cluster)
  await requireQuorum(cluster)
  const ownId = hexId(memberId(view.clusterId))
  if (clusterId === ownId) throw new UsageError(`cannot fence ${ownId}: it is this cluster. Run this on the other one`)
  const state = await readClusterFences(cluster, ownId)
  const previous = state.records.find(({ notice }) => notice.clusterId === clusterId)
  const rivals = await findRivals(ownId, view.members, state, peerClient)
  const addresses = rivals.find(rival => rival.clusterId === clusterId) ?? previous
  if (addresses === undefined) {
    throw new UsageError(`cannot fence ${clusterId}: no such cluster is known here. See \`lockkeeper doctor\``)
  }
  const hasOtherCa = previous !== undefined && !await isAuthentic(dataDir, previous.notice)
  if (hasOtherCa && caKey === undefined) throw otherCaError(clusterId)
  const target = { clusterId, peerUrls: addresses.peerUrls, servers: addresses.servers, ca: { key: caKey ?? ownKey } }
  return { dataDir, member, target, successor: { clusterId: ownId, peerUrl: member.peerUrl, caKey: ownKey } }
}

function otherCaError (clusterId: string): UsageError {
  return new UsageError(`cannot fence ${clusterId}: it has another CA. Pass its key with --ca-key. The key is ` +
    'pki/ca.key in its backups and member directories', { code: 'CaKeysMissing' })
}

/** Creates the `member unfence` subcommand. */
export function unfenceCommand (): Command {
  const command = new Command('unfence')
    .summary('let the local member start again after it was fenced')
    .description('Lifts the fence on this host, and ignores its notice from now on. Run it on every host of the ' +
      'fenced cluster, or in any one of its pods. Fencing changes no data, so the cluster resumes where it stopped.')
    .option('--force', 'unfence even if the other cluster is serving: a split brain on hosts, and its end in pods')
  return withOptions(command, memberOptions()).action(async (flags: UnfenceFlags) => {
    await unfence(await selectMemberDir(flags), flags.force === true)
  })
}

async function unfence (dataDir: string, isForced: boolean): Promise<void> {
  const member = await readMemberFile(dataDir)
  if (!isAdmitted(member)) throw new LockkeeperError(`cannot unfence: no member found in ${dataDir}`)
  const { wasFenced, nextStep } = await choosePlatform(dataDir).unfence(member, isForced)
  const outcome = wasFenced ? `is no longer fenced. ${nextStep}` : 'is not fenced'
  process.stdout.write(`${sanitize(member.node)} ${outcome}.\n`)
}
