/** Chooses which CAs a client is told to trust, during a rotation and after one. */
import type { EtcdConnection } from '../../etcd/connect.ts'
import type { ClientBundleSpec } from '../certificates/client-bundle.ts'
import type { MemberDir } from '../state/directory.ts'
import { readMemberFile } from '../state/member-file.ts'
import { isRetiredCa, readRotation } from '../state/rotation-file.ts'
import { readProgress, selectAuthentic } from './progress.ts'
import { findFinishBlocker } from './rules.ts'

export interface ClientTrust extends Pick<ClientBundleSpec, 'trustBundle' | 'isRetired'> {
  /** The old PEM CA, if the bundle has that too. The client then needs another before the rotation is finished. */
  readonly oldCa?: string
}

/**
 * Leaves out the old CA as soon as no member needs it. With its key, any host could pose as etcd to the client.
 * @param trusted the PEM bundle with which this host verifies etcd
 */
export async function chooseClientTrust (
  memberDir: MemberDir | undefined, etcd: EtcdConnection, trusted: string
): Promise<ClientTrust> {
  const member = memberDir && await readMemberFile(memberDir)
  const rotation = memberDir && await readRotation(memberDir)
  const isRetired = (bundle: string): boolean => isRetiredCa(member, bundle)
  if (rotation?.phase !== 'started') return { trustBundle: trusted, isRetired }
  const stored = await readProgress(etcd, 'serializable').catch(() => undefined)
  const trustsOldCa = stored === undefined || findFinishBlocker(selectAuthentic(stored, rotation)) !== undefined
  const { old, next } = rotation.etcd
  if (!trustsOldCa) return { trustBundle: next.cert, isRetired }
  return { trustBundle: next.cert + old.cert, isRetired, oldCa: old.cert }
}
