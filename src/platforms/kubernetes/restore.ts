/** Lets `kubectl exec POD -- lockkeeper restore` replace the member that the pod's main process runs. */
import { dirname } from 'node:path'
import { applyStep } from '../../cluster/plan/transaction.ts'
import { waitUntil } from '../../cluster/plan/wait.ts'
import type { RestoreHost, RestoreTools } from '../../cluster/restore/host.ts'
import { openForeignData } from '../../cluster/restore/source.ts'
import * as durable from '../../lib/durable.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { parseExtraFlags } from '../../member/etcd/config.ts'
import { checkVoter } from '../../member/etcd/local-status.ts'
import { readRestoreRecord } from '../../member/fencing/restore-record.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { findForeignEtcdDirs } from '../../member/state/foreign-data.ts'
import { Suspension } from '../process/suspension.ts'
import { findTools } from '../process/tools.ts'
import { claimArbiter, openClaim } from './arbiter.ts'
import { listClientFlags } from './client-port.ts'
import { listChangedSources, rememberSources } from './imports.ts'
import { ReleaseObjects } from './objects.ts'
import { readRootPassword } from './passwords.ts'
import { podPlatform } from './platform.ts'
import { formatDeleteVolumes, isOutsideRelease, podUrl } from './pod.ts'
import type { Pod } from './pod.ts'
import { findOtherOwner, forgetServer, markClaimed, podMemberDir, podVolumeDir, removeVolumeId } from './volume.ts'

/** Returns this pod as the host of a restore. */
export function openPodHost (pod: Pod): RestoreHost {
  const memberDir = podMemberDir()
  const platform = podPlatform(memberDir, pod)
  const claim = openClaim(pod, new ReleaseObjects(pod))
  const etcdFlags = listClientFlags(pod)
  const suspension = new Suspension(podVolumeDir())
  const isOutside = (peerUrl: string): boolean => isOutsideRelease(pod.peerDomain, peerUrl)
  return {
    ...platform,
    flags: { name: pod.name, peerUrl: podUrl(pod, PEER_PORT) },
    etcdFlags,
    spoolDir: podVolumeDir(),
    wording: {
      destination: 'Run it in this pod.',
      restart: 'restarting the pod',
      endDrill: `uninstall the release, and run ${formatDeleteVolumes(pod)}`
    },
    arbiter: claimArbiter(claim, pod.peerDomain),
    isOutside,
    async openImport (hasMember) {
      // A member that has lost its data never falls back to another etcd's, which is from before the migration.
      const etcdDirs = hasMember ? await listChangedSources(memberDir) : await listForeignData(pod, memberDir)
      const [etcdDir, ...otherDirs] = etcdDirs
      return etcdDir === undefined ? undefined : openForeignData([etcdDir, ...otherDirs], isOutside)
    },
    async check () { await durable.mkdir(memberDir.path, 0o700) },
    async hasMember () {
      const { claimedId, readyPods } = await claim.read()
      return claimedId !== undefined || readyPods > 0
    },
    // Even without a member, the joiner may be listening on the peer port.
    isStopped: async () => false,
    planTools: async etcdVersion => adaptTools(pod, await findTools(etcdVersion)),
    planStop: async () => [applyStep('stop the member', async ({ onRollback, signal }) => {
      onRollback('start the member', async () => { suspension.release() })
      await suspension.take(signal)
    })],
    async start ({ clusterId }, transaction) {
      transaction.onEvent({ kind: 'step', phase: 'verify', message: 'wait until the member serves' })
      await forgetServer(memberDir)
      await removeVolumeId(memberDir)
      await markClaimed(memberDir)
      suspension.release()
      await waitUntil(async () => checkVoter(platform, parseExtraFlags(etcdFlags)), transaction)
      return { summarize: async () => `${pod.name} serves cluster ${clusterId}.` }
    }
  }
}

/** Has the staged member use the chart's root password, and remember the other etcd's data on its volume. */
async function adaptTools (pod: Pod, tools: RestoreTools): Promise<RestoreTools> {
  const rootPassword = await readRootPassword(pod)
  const stage: RestoreTools['stage'] = async (spec, backup, context) => {
    await tools.stage({ ...spec, rootPassword }, backup, context)
    const staged = await readRestoreRecord(spec.memberDir.restoreStagingDir())
    if (staged !== undefined) await rememberSources(spec.memberDir, staged.clusterId)
  }
  return { ...tools, stage }
}

async function listForeignData (pod: Pod, memberDir: MemberDir): Promise<string[]> {
  // Without its state file, the data of another pod is no different from that of another chart.
  const isMisplaced = await findOtherOwner(pod, memberDir) !== undefined
  return isMisplaced ? [memberDir.findEtcdDir()] : findForeignEtcdDirs(dirname(memberDir.path))
}
