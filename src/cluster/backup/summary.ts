/** Describes a backup to the operator: what it holds, and what would hinder its restore. */
import { parseBundle } from '../../pki/pem.ts'
import type { StoredCa, Trust } from '../../pki/trust/trust.ts'
import type { Backup, BackupManifest } from './archive.ts'

export type BackupWarning = Readonly<Record<'code' | 'message', string>>

/** The JSON output of `backup list` and `backup verify`. Times are in RFC 3339. What a file lacks is null. */
export interface BackupSummary {
  readonly path: string
  readonly sizeBytes: number
  readonly createdAt: string | null
  readonly node: string | null
  readonly clusterId: string | null
  readonly revision: string | null
  readonly etcdVersion: string | null
  readonly etcdCaExpiresAt: string | null
  readonly clusterCaExpiresAt: string | null
}

/** The fields of a file about which nothing is known. */
export const UNKNOWN_CONTENT: Omit<BackupSummary, 'path' | 'sizeBytes'> = {
  createdAt: null,
  node: null,
  clusterId: null,
  revision: null,
  etcdVersion: null,
  etcdCaExpiresAt: null,
  clusterCaExpiresAt: null
}

/** Summarizes an archive. `sizeBytes` is the size of its file. */
export function summarizeBackup (path: string, sizeBytes: number, { manifest, cas }: Backup): BackupSummary {
  const { createdAt, node, clusterId, revision, etcdVersion } = manifest
  const expiry = { etcdCaExpiresAt: readExpiry(cas.ca), clusterCaExpiresAt: readExpiry(cas.clusterCa) }
  return { path, sizeBytes, createdAt, node, clusterId, revision, etcdVersion, ...expiry }
}

function readExpiry (ca: StoredCa | undefined): string | null {
  const [cert] = parseBundle(ca?.cert ?? '')
  return cert === undefined ? null : new Date(cert.validTo).toISOString()
}

/** Lists the reasons why `lockkeeper restore` cannot use an archive by itself. */
export function listContentWarnings ({ standalone }: Pick<BackupManifest, 'standalone'>, cas: Trust): BackupWarning[] {
  if (!standalone) {
    const message = 'another tool manages this cluster. Back up its certificates and configuration separately, and ' +
      'restore the archive\'s snapshot.db by following that tool\'s procedure'
    return [{ code: 'AttachedCluster', message }]
  }
  if (cas.ca?.key !== undefined && cas.clusterCa !== undefined) return []
  const message = 'the backup does not have the CA keys, so restoring it on a host without them requires --new-ca ' +
    'and new client certificates. Back up a node that has the keys'
  return [{ code: 'CaKeysMissing', message }]
}
