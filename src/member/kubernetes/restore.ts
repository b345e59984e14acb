/** Lets `kubectl exec POD -- lockkeeper restore` replace the member that the pod's main process runs. */
import { createReadStream } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { defaultDataDir } from '../../config/options.ts'
import { isLocked, tryLock } from '../../lib/directory-lock.ts'
import { errorCode, RefusedError, UsageError } from '../../lib/errors.ts'
import { pollUntil } from '../../lib/poll.ts'
import { parseExtraFlags } from '../etcd/config.ts'
import { findEtcdutl } from '../etcd/etcdutl.ts'
import { checkVoter } from '../etcd/local-status.ts'
import { applyStep, verifyStep } from '../install/transaction.ts'
import { selectBinary } from '../join/phases/inspect.ts'
import { PEER_PORT } from '../join/urls.ts'
import type { RestoreRecord } from '../restore/commit.ts'
import type { RestoreHost, RestoreTools } from '../restore/host.ts'
import { canSupersede } from '../restore/rules.ts'
import type { Claimant } from '../restore/rules.ts'
import { stageRestore } from '../restore/stage.ts'
import { serverMemberDir } from '../state/discovery.ts'
import { ReleaseObjects } from './objects.ts'
import { listClientFlags } from './passwords.ts'
import { podUrl } from './pod.ts'
import type { Pod } from './pod.ts'
import { VOLUME_ID_FILE } from './volume.ts'

/** A restore holds this lock for as long as the main process must keep the member stopped. */
export const HOLD_LOCK = 'hold'
/** The main process holds this lock while it uses the volume. */
export const POD_LOCK = 'pod'
const POLL_INTERVAL_MS = 200

/** Returns this pod as the host of a restore. */
export function openPodHost (pod: Pod): RestoreHost {
  const dataDir = serverMemberDir(process.env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(process.env))
  const objects = new ReleaseObjects(pod)
  const etcdFlags = listClientFlags(pod)
  let releaseHold: (() => void) | undefined
  const waitUntil = async (isMet: () => Promise<boolean>, signal: AbortSignal): Promise<void> => {
    await pollUntil(isMet, { intervalMs: POLL_INTERVAL_MS, signal })
    signal.throwIfAborted()
  }
  return {
    dataDir,
    flags: { name: pod.name, peerUrl: podUrl(pod, PEER_PORT) },
    etcdFlags,
    endDrillCommand: '`helm uninstall`, and delete the release\'s volumes',
    addNodesHint: 'The other pods rejoin by themselves, or log what keeps them from it.',
    yieldHint: 'If the other cluster belongs to this release, this pod joins it by itself, and keeps its old data in ' +
      `${dataDir}/etcd/member.aside-*. Otherwise, stop its members and restore again with --force`,
    fencedDomain: pod.peerDomain,
    async check () { await mkdir(dataDir, { recursive: true, mode: 0o700 }) },
    findClaimant: async () => findClaimant(pod, objects),
    hasMember: async () => await findClaimant(pod, objects) !== undefined,
    // Even without a member, the joiner may be listening on the peer port.
    isStopped: async () => false,
    planTools: findTools,
    planStop: async () => [applyStep('stop the member', async ({ onRollback, signal }) => {
      onRollback('start the member', async () => releaseHold?.())
      await waitUntil(async () => (releaseHold = await tryLock(HOLD_LOCK)) !== undefined, signal)
      await waitUntil(async () => !await isLocked(POD_LOCK), signal)
    })],
    planStart: async record => ({
      steps: [applyStep('record the new cluster in the claim', async ({ checkpoint, signal }) => {
        await waitUntil(async () => takeClaim(objects, record).catch(ignoreUnavailable), signal)
        checkpoint('This pod starts the restored member by itself; do not repeat the restore')
      }), verifyStep('wait until the member serves', async ({ signal }) => {
        await rm(join(dataDir, VOLUME_ID_FILE), { force: true })
        releaseHold?.()
        await waitUntil(async () => (await checkVoter(dataDir, parseExtraFlags(etcdFlags))).ok, signal)
      })],
      summarize: async () => `${pod.name} serves cluster ${record.clusterId}.`
    })
  }
}

/**
 * Returns the cluster that the claim names. It has quorum if a pod is ready.
 * @throws RefusedError if a pod is ready, but the claim does not identify its cluster
 */
async function findClaimant (pod: Pod, objects: ReleaseObjects): Promise<Claimant | undefined> {
  const hasQuorum = (await objects.countPods()).ready > 0
  const clusterId = (await objects.readClaim()).value?.clusterId
  if (clusterId !== undefined) return { clusterId, url: pod.peerDomain, hasQuorum }
  if (!hasQuorum) return undefined
  throw new RefusedError('a pod is ready, but has not recreated the claim yet. Try again', { code: 'ClusterHasQuorum' })
}

/**
 * Makes the claim name the restored cluster. Returns false if the claim changed during the call.
 * @throws RefusedError if another restore has taken the claim since this one began
 */
export async function takeClaim (objects: ReleaseObjects, record: RestoreRecord): Promise<boolean> {
  const { clusterId, fences } = record
  const { value: claim, write } = await objects.readClaim()
  const notices = fences.map(({ notice }) => notice)
  if (claim?.clusterId === undefined) return write({ clusterId, notices })
  if (!canSupersede(record, claim.clusterId)) {
    throw new RefusedError(`another restore has created cluster ${claim.clusterId}`, { code: 'AlreadyRestored' })
  }
  // A pod that was down during an earlier restore still needs that one's notice.
  const earlier = (claim.notices ?? []).filter(({ supersededBy }) => supersededBy !== clusterId)
  return write({ clusterId, notices: [...earlier, ...notices] })
}

function ignoreUnavailable (error: unknown): false {
  if (errorCode(error) !== 'KubernetesUnavailable') throw error
  return false
}

async function findTools (etcdVersion: string | undefined): Promise<RestoreTools> {
  const { path } = await selectBinary(undefined, etcdVersion)
  const etcdutl = await findEtcdutl(path)
  if (etcdutl === undefined) throw new UsageError('cannot restore: the image has no etcdutl', { code: 'EtcdNotFound' })
  const stage: RestoreTools['stage'] = async (spec, backup, context) => stageRestore(spec, {
    ...context, openBackup: () => createReadStream('', { fd: backup?.fd, autoClose: false, start: 0 })
  })
  return { steps: [], etcd: { path, sourcePath: path }, etcdutl, stage }
}
