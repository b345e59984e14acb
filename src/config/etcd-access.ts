/** Connection settings for an existing etcd cluster, and validation of the options that depend on each other. */
import { UsageError } from '../lib/errors.ts'
import { isTlsUrl } from '../lib/net.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import type { ClusterFlags } from './options.ts'

/** The endpoints and credentials of an etcd cluster. `ca`, `cert` and `key` are paths to PEM files. */
export interface EtcdAccess {
  readonly endpoints: readonly string[]
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
  readonly username?: string | undefined
  readonly passwordFile?: string | undefined
}

/**
 * Returns the connection settings from the --etcd-* options, or undefined if --etcd-endpoints is not set.
 * @throws UsageError if the options are inconsistent
 */
export function parseEtcdAccess (flags: ClusterFlags): EtcdAccess | undefined {
  const { etcdEndpoints: endpoints, etcdCa: ca, etcdUsername: username, etcdPasswordFile: passwordFile } = flags
  const pair = requireBothOrNeither(['--etcd-cert', flags.etcdCert], ['--etcd-key', flags.etcdKey])
  requireBothOrNeither(['--etcd-username', username], ['--etcd-password-file', passwordFile])
  if (endpoints === undefined) {
    const flagValues: FlagValue[] = [['--etcd-ca', ca], ['--etcd-cert', pair?.cert], ['--etcd-username', username]]
    const [flag] = flagValues.find(([, value]) => value !== undefined) ?? []
    if (flag !== undefined) throw new UsageError(`${flag} requires --etcd-endpoints`)
    return undefined
  }
  const [tlsScheme] = endpoints.find(isTlsUrl)?.split(':') ?? []
  if (tlsScheme !== undefined && !endpoints.every(isTlsUrl)) {
    throw new UsageError(`--etcd-endpoints cannot mix http and ${tlsScheme} URLs`)
  }
  if (tlsScheme !== undefined && ca === undefined) {
    throw new UsageError(`--etcd-endpoints with ${tlsScheme} URLs requires --etcd-ca`)
  }
  // Certificates are allowed with http endpoints, because the peer ports or the other client URLs may use TLS.
  return { endpoints, ca, ...pair, username, passwordFile }
}

type FlagValue = readonly [flag: string, value: string | undefined]

/**
 * Validates two options that must be set together, such as a certificate and its key.
 * @returns both values, or undefined if neither is set
 * @throws UsageError if only one is set
 */
export function requireBothOrNeither (
  [certFlag, cert]: FlagValue, [keyFlag, key]: FlagValue
): KeyPairPaths | undefined {
  if (cert !== undefined && key !== undefined) return { cert, key }
  if (cert !== undefined) throw new UsageError(`${certFlag} requires ${keyFlag}`)
  if (key !== undefined) throw new UsageError(`${keyFlag} requires ${certFlag}`)
  return undefined
}
