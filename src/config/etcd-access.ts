/** How to reach an existing etcd cluster: the checks that take several options together. */
import { UsageError } from '../lib/errors.ts'
import type { ClusterFlags } from './options.ts'

/** Paths of files, PEM but for the password. */
export interface EtcdAccess {
  readonly endpoints: readonly string[]
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
  readonly username?: string | undefined
  readonly passwordFile?: string | undefined
}

/**
 * @returns undefined where no cluster was named
 * @throws UsageError for options that do not go together
 */
export function parseEtcdAccess (flags: ClusterFlags): EtcdAccess | undefined {
  const { etcdEndpoints: endpoints, etcdCa: ca, etcdUsername: username, etcdPasswordFile: passwordFile } = flags
  const pair = requireBothOrNeither(['--etcd-cert', flags.etcdCert], ['--etcd-key', flags.etcdKey])
  requireBothOrNeither(['--etcd-username', username], ['--etcd-password-file', passwordFile])
  if (endpoints === undefined) {
    const given: NamedValue[] = [['--etcd-ca', ca], ['--etcd-cert', pair?.cert], ['--etcd-username', username]]
    const [stray] = given.find(([, value]) => value !== undefined) ?? []
    if (stray !== undefined) throw new UsageError(`${stray} is for an existing cluster: give --etcd-endpoints too`)
    return undefined
  }
  const secure = endpoints.filter(url => url.startsWith('https:')).length
  if (secure !== 0 && secure !== endpoints.length) {
    throw new UsageError('--etcd-endpoints: http and https URLs are mixed')
  }
  if (secure !== 0 && ca === undefined) {
    throw new UsageError('--etcd-endpoints: https URLs need --etcd-ca, the CA of etcd\'s certificates')
  }
  if (secure === 0 && (ca !== undefined || pair !== undefined)) {
    throw new UsageError('--etcd-endpoints: http URLs use no certificates: ' +
      'write https, or leave out --etcd-ca and --etcd-cert')
  }
  return { endpoints, ca, ...pair, username, passwordFile }
}

type NamedValue = readonly [flag: string, value: string | undefined]

export interface KeyPair {
  readonly cert: string
  readonly key: string
}

/**
 * Two options of which one is of no use without the other, such as a certificate and its key.
 * @throws UsageError that names the missing one
 */
export function requireBothOrNeither ([certFlag, cert]: NamedValue, [keyFlag, key]: NamedValue): KeyPair | undefined {
  if (cert !== undefined && key !== undefined) return { cert, key }
  if (cert !== undefined) throw new UsageError(`${certFlag}: ${keyFlag} is missing`)
  if (key !== undefined) throw new UsageError(`${keyFlag}: ${certFlag} is missing`)
  return undefined
}
