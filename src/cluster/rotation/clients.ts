/** Chooses which CAs a client is told to trust, and finds the clients that a rotation has not reached. */
import { readClientRecords } from '../../api/status/client-certificates/records.ts'
import { formatClient, listUnrotated } from '../../api/status/client-certificates/rules.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import type { Store } from '../../lib/etcd.ts'
import type { ClientBundleSpec } from '../../member/certificates/client-bundle.ts'
import { readProgress, selectAuthentic } from '../../member/rotation/progress.ts'
import { readTrust } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { readRotation } from '../../member/state/rotation-file.ts'
import { fingerprint } from '../../pki/certificates.ts'
import { isRetired, NO_TRUST } from '../../pki/trust/trust.ts'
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
  const trust = memberDir === undefined ? NO_TRUST : await readTrust(memberDir)
  const final = { trustBundle: trusted, isRetired: (bundle: string) => isRetired(trust, bundle) }
  const rotation = memberDir && await readRotation(memberDir)
  if (rotation?.phase !== 'started') return final
  const stored = await readProgress(etcd, 'serializable').catch(() => undefined)
  const trustsOldCa = stored === undefined || findFinishBlocker(selectAuthentic(stored, rotation)) !== undefined
  const { old, next } = rotation.etcd
  if (!trustsOldCa) return { ...final, trustBundle: next.cert }
  return { ...final, trustBundle: next.cert + old.cert, oldCa: old.cert }
}

/** Names the recorded clients that depend on another than a PEM CA. Undefined if they cannot be read. */
export async function readUnrotatedClients (store: Store, caCert: string): Promise<string[] | undefined> {
  const read = await readClientRecords(store)
  return read.ok ? listUnrotated(read.records, fingerprint(caCert), Date.now()).map(formatClient) : undefined
}
