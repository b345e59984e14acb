/** Checks that the `--pki-dir` of an attached server has the CA that its joiners need. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { findCaBundle } from '../../pki/discovery.ts'

/** What is known of a `--pki-dir` in which only the top-level CA was found. */
interface PkiDirFacts {
  /** The certificate of the top-level CA. */
  readonly caFile: string
  /** The value of `--etcd-ca`. */
  readonly etcdBundleFile: string | undefined
  readonly etcdDir: string
  readonly etcdDirState: 'missing' | 'no-ca' | 'certificate-only'
}

/** Describes the subdirectory `etcd` of a `--pki-dir`, given that it has no CA key. */
export function inspectEtcdDir (pkiDir: string): Pick<PkiDirFacts, 'etcdDir' | 'etcdDirState'> {
  const etcdDir = join(pkiDir, 'etcd')
  if (!existsSync(etcdDir)) return { etcdDir, etcdDirState: 'missing' }
  return { etcdDir, etcdDirState: existsSync(findCaBundle(etcdDir)) ? 'certificate-only' : 'no-ca' }
}

/**
 * Explains why a directory provides no etcd CA to a cluster that uses TLS, with a remedy.
 * @returns undefined for an external CA in kubeadm's convention, whose joiners bring their own certificates
 */
export function explainMissingEtcdCa (facts: PkiDirFacts): string | undefined {
  const { caFile, etcdBundleFile, etcdDir, etcdDirState } = facts
  if (etcdDirState === 'certificate-only') return undefined
  const copyCa = `copy the etcd CA to ca.crt and ca.key in ${etcdDir}`
  if (etcdDirState === 'no-ca') return `the cluster uses TLS, but ${etcdDir} has no CA. To fix that, ${copyCa}`
  if (etcdBundleFile === undefined) {
    return `the cluster uses TLS, and without --etcd-ca the server cannot tell whether ${caFile} is etcd's CA. ` +
      `If it is, add --etcd-ca ${caFile} and, if the peers use TLS, a member's key pair as --etcd-peer-cert and ` +
      `--etcd-peer-key. Otherwise ${copyCa}`
  }
  return `the cluster uses TLS, but --etcd-ca (${etcdBundleFile}) does not include the CA ${caFile}. ` +
    `Set --pki-dir to the directory with the etcd CA and its key, or ${copyCa}`
}
