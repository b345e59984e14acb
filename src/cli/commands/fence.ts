/** The commands with which an operator chooses between two clusters: `lockkeeper fence` and `member unfence`. */
import assert from 'node:assert'
import type { Command } from 'commander'
import { recordEvent } from '../../admission/state/history.ts'
import { clusterOptions, memberOptions } from '../../config/options.ts'
import type { ClusterFlags, JoinFlags } from '../../config/options.ts'
import { hexClusterId, hostName, listOf, path } from '../../config/parse.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { LockkeeperError, RefusedError, UsageError } from '../../lib/errors.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { sanitize } from '../../lib/sanitize.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { listOrigins } from '../../member/etcd/clusters.ts'
import { listPeerApiUrls, pollPeers } from '../../member/fencing/fence.ts'
import { saveRecords } from '../../member/fencing/files.ts'
import { isAuthenticNotice } from '../../member/fencing/notice.ts'
import { prepareOrder, prepareOrders } from '../../member/fencing/orders.ts'
import type { PreparedOrder } from '../../member/fencing/orders.ts'
import { deleteConflict, listRecordNotices, putFenceRecord, signRecord } from '../../member/fencing/records.ts'
import type { ClusterAddresses } from '../../member/fencing/records.ts'
import { findKeeperBlocker } from '../../member/fencing/rules.ts'
import { probeQuorum } from '../../member/fencing/state.ts'
import { requireStopped, stopCluster, toPeerUrls } from '../../member/fencing/stop.ts'
import type { UnfenceRequest } from '../../member/platform.ts'
import { missingKeyError, readSigningCa } from '../../member/state/certificates.ts'
import { readKnownServers } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { readCaKey } from '../../pki/trust/server-pki.ts'
import { listSigners } from '../../pki/trust/trust.ts'
import type { Authority } from '../../pki/trust/trust.ts'
import { readViewOrFail, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { confirm } from '../confirm.ts'
import { findOtherClusters, readClusterFences } from '../doctor/split-brain.ts'
import { selectMemberDir } from '../member-dir.ts'
import { withOptions } from '../options.ts'
import { choosePlatform } from '../platform.ts'
import { resolveTarget } from '../target.ts'

/** The options with which both commands describe the cluster to stop. */
interface StopFlags {
  readonly host?: readonly string[]
  readonly caKey?: string
  readonly assumeLost?: true
  readonly yes?: true
}

interface UnfenceFlags extends StopFlags, Pick<JoinFlags, 'name' | 'dataDir'> {
  readonly force?: true
}

/** {@link StopFlags}, with the key read and the prompt prepared. */
type StopOptions = Omit<UnfenceRequest, 'isForced'>

function addStopOptions (command: Command): Command {
  const appendHosts = (text: string, previous: readonly string[] = []): string[] =>
    [...previous, ...listOf(hostName)(text)]
  return command
    .option('--host <address>', 'a host of the other cluster that is not known here; repeatable', appendHosts)
    .option('--assume-lost', 'declare that its members that do not respond are down, and will stay down')
    .option('--ca-key <file>', 'the key of the other cluster\'s etcd CA, if that is not this one\'s', path)
    .option('-y, --yes', 'skip the confirmation prompt; this does not imply --assume-lost')
}

/** Call this before dropping privileges, because the service's user may not be allowed to read the key. */
async function readStopOptions ({ host = [], caKey, assumeLost, yes }: StopFlags): Promise<StopOptions> {
  return {
    hosts: host,
    otherCaKey: caKey === undefined ? undefined : await readOtherCaKey(caKey),
    isAssumedLost: assumeLost === true,
    confirm: async question => confirm(question, yes === true)
  }
}

async function readOtherCaKey (file: string): Promise<string> {
  const key = await readCaKey(file)
  if (key === undefined) throw missingKeyError(file)
  return key
}

/** Creates the `lockkeeper fence` command. */
export function fenceCommand (): Command {
  const command = new ActionCommand('fence', { dropPrivileges: 'in-action' })
    .summary('resolve a split brain: keep this cluster, and stop the other one')
    .description('Run this on a node of the cluster that you keep. Stops the members of the other cluster, even if ' +
      'they are serving, and keeps them from starting. Their data is not changed. Succeeds, and clears the alert, ' +
      'only once the members that were not seen to stop are too few for a quorum. `lockkeeper doctor` shows both IDs.')
    .argument('<cluster-id>', 'the ID of the cluster to stop', hexClusterId)
  withOptions(addStopOptions(command), clusterOptions())
  return command.action(async (clusterId: string, flags: StopFlags & ClusterFlags) => {
    const options = await readStopOptions(flags)
    await withCluster(await resolveTarget(flags), async cluster => fence(cluster, clusterId, options))
  })
}

/** The member on this host, whose cluster the operator keeps. */
interface Keeper {
  readonly memberDir: MemberDir
  readonly member: AdmittedMember
  /** Its etcd CA. */
  readonly ca: Authority & CertifiedKey
}

async function fence (cluster: Cluster, clusterId: string, options: StopOptions): Promise<void> {
  const { isAssumedLost, otherCaKey } = options
  const keeper = await readKeeper(cluster)
  const { memberDir, member, ca } = keeper
  const { isKnown, previous, ...addresses } = await locateTarget(cluster, keeper, clusterId, options)
  const location = addresses.peerUrls.join(', ')
  await options.confirm(`Stop cluster ${clusterId} (${location})? Its data is kept, but not merged.`)
  await requireWritable(cluster)

  const { remedies, orchestrator } = choosePlatform(memberDir)
  // Its members obey different keys if it was in a rotation of its CAs.
  const caKeys = [...otherCaKey === undefined ? [] : [otherCaKey], ...listSigners(ca).map(({ key }) => key)]
  const successor = { ...member, caKey: ca.key }
  // Keep the earlier notices that other keys signed: some members may obey only those.
  const kept = previous.filter(notice => !caKeys.some(key => isAuthenticNotice(notice, key)))
  const choice = await orchestrator?.recordChoice(member.clusterId, atMs => {
    return kept[0] ?? prepareOrder({ clusterId, caKey: otherCaKey ?? ca.key }, successor, atMs).notice
  })
  // An orchestrator has recorded a time. Hosts sign with the current one, so that no service record refutes the notice.
  const signNow = (): PreparedOrder[] => prepareOrders(clusterId, caKeys, successor, choice?.atMs ?? Date.now())
  const result = await stopCluster({
    clusterId,
    ...addresses,
    member,
    nodeUrls: choice?.peerUrls,
    isAssumedLost,
    async prepareOrders () {
      await requireWritable(cluster)
      return signNow()
    }
  })
  // Publish even after a failure, so that the servers keep looking for the members that this command has learned of.
  // But a notice also makes the two clusters related for a restore, so a mistyped ID or host must not leave one.
  const mayPublish = result.hasReceipt || isKnown || result.hasMemberList
  if (mayPublish) await publishNotices(cluster, keeper, [...signNow().map(({ notice }) => notice), ...kept], result)
  const outcome = requireStopped(result, remedies)
  const cleared = await deleteConflict(cluster.deps.store, clusterId)
  if (!cleared.ok) {
    throw new LockkeeperError(`cannot clear the alert: ${cleared.failure.message}`, { hint: 'Run this command again' })
  }
  process.stdout.write(`${outcome} To add its nodes to this cluster, ${remedies.addFencedNodes}.\n`)
}

/** This cluster may be fenced in turn, or raise an alarm, even during the prompt or between two attempts. */
async function requireWritable ({ deps, views }: Cluster): Promise<void> {
  const view = await views.refresh()
  // Check the quorum last, so that it is as recent as possible when an order is sent.
  const blocker = findKeeperBlocker({ alarms: view?.alarms ?? [], hasQuorum: await probeQuorum(deps.store) })
  if (blocker !== undefined) throw new RefusedError(`refusing to fence: ${blocker.summary}`, { hint: blocker.hint })
}

async function publishNotices (
  cluster: Cluster, { memberDir, member, ca }: Keeper, [notice, ...others]: readonly FenceNotice[],
  addresses: ClusterAddresses
): Promise<void> {
  assert(notice !== undefined)
  await requireWritable(cluster)
  const record = signRecord(notice, addresses, ca.key, others)
  await saveRecords(memberDir, member, [record])
  const stored = await putFenceRecord(cluster.deps.store, record)
  if (!stored.ok) {
    throw new LockkeeperError(`cannot store the fence: ${stored.failure.message}`, { hint: 'Run this command again' })
  }
  await recordEvent(cluster.deps.store, { actor: describeInvoker(), action: 'fence', subject: notice.clusterId })
}

async function readKeeper (cluster: Cluster): Promise<Keeper> {
  const memberDir = cluster.node?.memberDir
  const stored = memberDir === undefined ? undefined : await readMemberFile(memberDir)
  if (memberDir === undefined || !isAdmitted(stored) || stored.standalone !== true) {
    throw new UsageError('cannot fence: run this command on a node of a standalone cluster', { code: 'NotStandalone' })
  }
  const ca = await readSigningCa(memberDir)
  const view = await readViewOrFail(cluster)
  await requireWritable(cluster)
  return { memberDir, ca, member: { ...stored, clusterId: hexId(memberId(view.clusterId)) } }
}

/** The cluster to stop. */
interface Target extends ClusterAddresses {
  /** False if only the operator has named it. */
  readonly isKnown: boolean
  /** The notices that this cluster already publishes against it. */
  readonly previous: readonly FenceNotice[]
}

/** Lists every address at which this cluster or the operator has seen the other one. */
async function locateTarget (
  cluster: Cluster, { memberDir, member }: Keeper, clusterId: string, { hosts }: StopOptions
): Promise<Target> {
  const ownId = member.clusterId
  if (clusterId === ownId) {
    throw new UsageError(`cannot fence ${ownId}: it is this cluster`, { hint: 'Run this on the other one' })
  }
  const state = await readClusterFences(cluster, ownId)
  const previous = state.records.find(({ notice }) => notice.clusterId === clusterId)

  const { members } = await readViewOrFail(cluster)
  const { notices } = await pollPeers(memberDir, member)
  const namedUrls = notices.filter(({ supersededBy }) => supersededBy === clusterId).map(({ peerUrl }) => peerUrl)
  const peerClient = createEtcdHttpClient(cluster.peerCredentials)
  const rivals = await findOtherClusters(ownId, members, state, peerClient).finally(peerClient.close)
  const sightings = [rivals.find(rival => rival.clusterId === clusterId), previous].filter(each => each !== undefined)
  const peerUrls = listOrigins([...toPeerUrls(hosts), ...namedUrls, ...sightings.flatMap(each => each.peerUrls)])
  if (peerUrls.length === 0) {
    throw new UsageError(`cannot fence ${clusterId}: no such cluster is known here`,
      { hint: 'Check the ID with `lockkeeper doctor`, or name one of its hosts with --host' })
  }
  // The other cluster probably uses the same port as this one's servers.
  const onSamePorts = listPeerApiUrls(peerUrls, await readKnownServers(memberDir, member))
  const servers = listOrigins([...sightings.flatMap(each => each.servers), ...onSamePorts])
  const isKnown = sightings.length > 0 || namedUrls.length > 0
  return { peerUrls, servers, isKnown, previous: previous === undefined ? [] : listRecordNotices(previous) }
}

/** Creates the `member unfence` subcommand. */
export function unfenceCommand (): Command {
  const command = new ActionCommand('unfence', { dropPrivileges: 'in-action' })
    .summary('undo a restore: stop the cluster that replaced this one, and let the local member start again')
    .description('Fences the cluster that replaced this member\'s own, as `lockkeeper fence` does, and then lifts ' +
      'the fence on this host. Run it on every host of the fenced cluster, or in any one of its pods. Fencing ' +
      'changes no data, so the cluster resumes where it stopped.')
    .option('--force', 'stop the other cluster even if this one may not regain its quorum')
  return withOptions(addStopOptions(command), memberOptions()).action(async (flags: UnfenceFlags) => {
    const request = { ...await readStopOptions(flags), isForced: flags.force === true }
    await unfence(await selectMemberDir(flags), request)
  })
}

async function unfence (memberDir: MemberDir, request: UnfenceRequest): Promise<void> {
  const member = await readMemberFile(memberDir)
  if (!isAdmitted(member)) throw new LockkeeperError(`cannot unfence: no member found in ${memberDir.path}`)
  const outcome = await choosePlatform(memberDir).unfence(member, request)
  process.stdout.write(`${sanitize(outcome ?? `${member.node} is not fenced.`)}\n`)
}
