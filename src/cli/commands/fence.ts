/** The commands with which an operator chooses between two clusters: `lockkeeper fence` and `member unfence`. */
import { Command } from 'commander'
import { hexId, memberId } from '../../admission/rules/types.ts'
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
import { deliverFenceNotice, fetchFenceReport } from '../../member/fencing/client.ts'
import type { NoticeOutcome } from '../../member/fencing/client.ts'
import { discardStaleFence, dismissNotice, findNotice, isAuthentic, listApiUrls } from '../../member/fencing/fence.ts'
import { signNotice } from '../../member/fencing/notice.ts'
import { deleteConflict, putFenceRecord, signRecord } from '../../member/fencing/records.ts'
import type { FenceRecord } from '../../member/fencing/records.ts'
import { memberCaFiles } from '../../member/state/certificates.ts'
import { readKnownServers } from '../../member/state/cluster-cache.ts'
import { findRejoinCommand } from '../../member/state/directory.ts'
import { readMemberFile } from '../../member/state/member-file.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { requireView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { confirm } from '../confirm.ts'
import { selectMemberDir } from '../member-dir.ts'
import { withOptions } from '../options.ts'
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
    .description('Run this on a node of the cluster that you keep. Stops the members of the other cluster, even if ' +
      'it is serving, and keeps them from starting. Their data is not changed. `lockkeeper doctor` shows both IDs.')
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

async function readCaKey (file: string): Promise<string> {
  const key = await readFileIfExists(file)
  if (key !== undefined) return key
  throw new UsageError(`cannot read the CA key ${file}: it does not exist`, { code: 'CaKeysMissing' })
}

async function fence (cluster: Cluster, peerClient: EtcdHttpClient, request: FenceRequest): Promise<void> {
  const { store } = cluster.deps
  const { clusterId, assumeYes } = request
  const record = await signFence(cluster, peerClient, request)
  await confirm(`Stop cluster ${clusterId} (${record.peerUrls.join(', ')})? Its writes are not merged.`, assumeYes)
  const outcomes = await deliver(record)
  if (outcomes.has('bad-signature') && !outcomes.has('fenced')) throw otherCaError(clusterId)
  const stored = await putFenceRecord(store, record)
  if (!stored.ok) throw new LockkeeperError(`cannot store the fence: ${stored.failure.message}. Run this command again`)
  await waitUntilStopped(record, peerClient)
  const cleared = await deleteConflict(store, clusterId)
  if (!cleared.ok) {
    throw new LockkeeperError(`cannot clear the alert: ${cleared.failure.message}. Run this command again`)
  }
  const outcome = outcomes.has('fenced')
    ? `Fenced cluster ${clusterId}.`
    : `No member of cluster ${clusterId} responded. Each one stops when this cluster can reach it.`
  process.stdout.write(`${outcome} To add its hosts to this cluster, run \`lockkeeper token create\`, then ` +
    '`lockkeeper install member --rejoin --token-file -` on each. Without systemd, use `join --move-aside`. ' +
    'Pods rejoin by themselves.\n')
}

/** Returns a forced notice against a cluster that this one knows of, and its addresses. */
async function signFence (
  cluster: Cluster, peerClient: EtcdHttpClient, { clusterId, caKey }: FenceRequest
): Promise<FenceRecord> {
  const dataDir = cluster.node?.memberDir
  const member = dataDir === undefined ? undefined : await readMemberFile(dataDir)
  if (dataDir === undefined || member?.standalone !== true) {
    throw new UsageError('cannot fence: run this command on a node of a standalone cluster', { code: 'NotStandalone' })
  }
  const ownKey = await readCaKey(memberCaFiles(dataDir).key)
  const view = await requireView(cluster)
  if (view.stale) throw new RefusedError('refusing to fence: this cluster has no quorum')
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
  const statement = { clusterId, supersededBy: ownId, peerUrl: member.peerUrl, isForced: true }
  const notice = signNotice({ ...statement, issuedAt: new Date().toISOString() }, caKey ?? ownKey)
  return signRecord(notice, addresses, ownKey)
}

function otherCaError (clusterId: string): UsageError {
  return new UsageError(`cannot fence ${clusterId}: it has another CA. Pass its key with --ca-key. The key is ` +
    'pki/ca.key in its backups and member directories', { code: 'CaKeysMissing' })
}

async function deliver (record: FenceRecord): Promise<ReadonlySet<NoticeOutcome>> {
  return new Set(await Promise.all(listApiUrls(record).map(async url => deliverFenceNotice(url, record.notice))))
}

async function waitUntilStopped ({ notice, peerUrls }: FenceRecord, peerClient: EtcdHttpClient): Promise<void> {
  const { running } = await retryUntilOk(async () => {
    const clusters = await findRunningClusters(peerClient, peerUrls)
    const running = clusters.find(({ clusterId }) => clusterId === notice.clusterId)
    return { ok: running === undefined, running }
  }, { intervalMs: POLL_INTERVAL_MS, timeoutMs: STOP_TIMEOUT_MS })
  if (running === undefined) return
  const hosts = running.responses.map(({ url }) => urlHost(url)).join(', ')
  throw new LockkeeperError(`members of cluster ${notice.clusterId} are still running. Stop and disable them on ` +
    `${hosts} (systemd: \`systemctl disable --now etcd\`), and run this again`, { code: 'SplitBrain' })
}

/** Creates the `member unfence` subcommand. */
export function unfenceCommand (): Command {
  const command = new Command('unfence')
    .summary('let the local member start again after it was fenced')
    .description('Lifts the fence on this host, and ignores its notice from now on. Run it on every host of the ' +
      'fenced cluster. Fencing changes no data, so the cluster resumes where it stopped.')
    .option('--force', 'unfence even if the other cluster is serving, which causes a split brain')
  return withOptions(command, memberOptions()).action(async (flags: UnfenceFlags) => {
    await unfence(await selectMemberDir(flags), flags.force === true)
  })
}

async function unfence (dataDir: string, force: boolean): Promise<void> {
  const member = await readMemberFile(dataDir)
  if (member === undefined) throw new LockkeeperError(`cannot unfence: no member found in ${dataDir}`)
  const servers = await readKnownServers(dataDir, member)
  let wasFenced = false
  // The peers may hold other notices than this member, if several restores have superseded their cluster.
  for (;;) {
    const notice = await findNotice(dataDir, member)
    if (notice === undefined) break
    const { supersededBy, peerUrl } = notice
    const reports = await Promise.all(listApiUrls({ peerUrls: [peerUrl], servers }).map(fetchFenceReport))
    if (!force && reports.some(({ servingClusterId }) => servingClusterId === supersededBy)) {
      throw new RefusedError(`refusing to unfence: cluster ${supersededBy} is serving, so this would cause a split ` +
        `brain. First stop and disable its members and servers, such as those on ${urlHost(peerUrl)} (systemd: ` +
        '`systemctl disable --now etcd lockkeeper`), or use --force', { code: 'ClusterHasQuorum' })
    }
    await dismissNotice(dataDir, notice)
    wasFenced = true
  }
  await discardStaleFence(dataDir, member)
  const isService = findRejoinCommand(dataDir) === 'install member'
  const next = isService ? 'etcd.service retries every few seconds, unless you stopped it' : 'Start it as usual'
  process.stdout.write(`${sanitize(member.node)} ${wasFenced ? `is no longer fenced. ${next}` : 'is not fenced'}.\n`)
}
