/** Records that the local controller is a voter. The guard cannot, because it runs before a join or a bootstrap. */
import type { ClusterView } from '../../admission/rules/types.ts'
import type { ViewCache } from '../../admission/view.ts'
import * as durable from '../../lib/durable.ts'
import type { K0sAttachment } from '../server-file.ts'
import { hasK0sAccount } from './account.ts'
import { isJoinApiEnabled, listStorageFlags } from './command.ts'
import { listOtherControllers, readCaCert } from './controllers.ts'
import { readJoinToken } from './launch.ts'
import { findLocalMember } from './local-member.ts'
import { findRecordFiles, isSameRecord, readStartRecord, saveStartRecord } from './record.ts'
import { recordVoter } from './record-rules.ts'
import type { K0sSetup } from './record-rules.ts'
import { readInstallation, readK0sUnit } from './unit.ts'
import type { K0sUnit } from './unit.ts'

/** Reports whether the local member is a voter that responds, in a cluster that has quorum. */
export function isLocalVoterServing (view: ClusterView | undefined): boolean {
  const local = view?.stale === false ? findLocalMember(view) : undefined
  return local?.status !== undefined && !local.isLearner
}

/** Returns how k0s's unit is set up now. */
export async function readSetup (unit: K0sUnit | undefined): Promise<K0sSetup> {
  if (unit === undefined) return { token: { kind: 'none' }, installation: undefined }
  return {
    token: await readJoinToken(unit),
    installation: await readInstallation(),
    storageFlags: listStorageFlags(unit.command),
    hasAccount: await hasK0sAccount(),
    hasBuiltInApi: isJoinApiEnabled(unit.command)
  }
}

/**
 * Keeps the guard's record current while the local member serves. Configuration management may replace the token or
 * the unit of a healthy controller. That is no request to rejoin, and must not become one if a disk is late at boot.
 * @throws if the record cannot be written
 */
export async function trackVoter (
  { recordDir, dataDir, apiPort }: Pick<K0sAttachment, 'recordDir' | 'dataDir' | 'apiPort'>,
  views: Pick<ViewCache, 'latest' | 'refresh'>
): Promise<void> {
  const view = views.latest()
  if (view === undefined || !isLocalVoterServing(view)) return
  const cluster = { otherControllers: listOtherControllers(view, apiPort), caCert: await readCaCert(dataDir) }
  const record = await readStartRecord(recordDir)
  const updated = recordVoter(record, await readSetup(await readK0sUnit()), cluster)
  if (isSameRecord(updated, record)) return
  // The member must be seen after the token was read. A token that was set once k0s had stopped is a request.
  if (!isLocalVoterServing(await views.refresh())) return
  await saveStartRecord(recordDir, updated)
  // The join is over, so the drop-in must never put that key back.
  await durable.remove(findRecordFiles(recordDir).renamedKey)
}
