/** The CA files that are sent to joiners. They are reread for each request, since they may be rotated at any time. */
import { LockkeeperError } from '../../lib/errors.ts'
import type { CertifiedKey } from '../certificates.ts'
import { PkiError, readFileIfExists, readPair } from '../files.ts'
import type { CaLocations } from './ca-directory.ts'
import { serviceAccountFiles } from './layout.ts'
import type { ClusterCa } from './trust.ts'

/** The files are small, so only a stalled file system takes this long. Meanwhile, no joiner is admitted. */
const READ_TIMEOUT_MS = 3_000

/** Each reader resolves with undefined if the server does not have that CA. */
export interface CaFiles {
  /** `etcd/ca.{key,crt}`, for POST /v1beta1/etcd/members. */
  readonly readEtcdCa: () => Promise<CertifiedKey | undefined>
  /** `ca.{key,crt}` and `sa.{key,pub}`, for GET /v1beta1/ca and for members that also run a server. */
  readonly readClusterCa: () => Promise<ClusterCa | undefined>
}

/**
 * Returns readers for the CAs that were found at startup. They reject with a PkiError if the files are unusable, or if
 * the etcd CA has disappeared, because joiners cannot start without it. A stalled read rejects with the code
 * `CaFilesUnavailable`.
 */
export function openCaFiles (pkiDir: string, { cluster, etcd }: CaLocations): CaFiles {
  return {
    readEtcdCa: withTimeout(async () => {
      if (etcd === undefined) return undefined
      const ca = await readPair(etcd)
      if (ca === undefined) throw new PkiError(`${etcd.cert} is missing`, { hint: 'Restore it from a backup' })
      return ca
    }),
    readClusterCa: withTimeout(async () => {
      const ca = cluster && await readPair(cluster)
      if (ca === undefined) return undefined
      const files = serviceAccountFiles(pkiDir)
      const [saKey, saPub] = await Promise.all([readFileIfExists(files.key), readFileIfExists(files.pub)])
      return saKey === undefined || saPub === undefined ? undefined : { ...ca, saKey, saPub }
    })
  }
}

/** Makes a reader reject with the code `CaFilesUnavailable` if it stalls. */
export function withTimeout<T> (read: () => Promise<T>): () => Promise<T> {
  return async () => new Promise((resolve, reject) => {
    const timer = setTimeout(() => {
      reject(new LockkeeperError('cannot read the CA files: timed out', { code: 'CaFilesUnavailable' }))
    }, READ_TIMEOUT_MS)
    read().then(resolve, reject).finally(() => { clearTimeout(timer) })
  })
}
