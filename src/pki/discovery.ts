/** Finds certificates and keys in directories that other tools have written. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { KeyPairPaths } from './files.ts'

/** Returns the paths that kubeadm and k0s use: `NAME.crt` and `NAME.key`. */
export function pairPaths (directory: string, name: string): KeyPairPaths {
  return { cert: join(directory, `${name}.crt`), key: join(directory, `${name}.key`) }
}

/**
 * Finds the first of the named pairs whose key exists, as `NAME.{crt,key}` or as cfssl's `NAME.pem` and
 * `NAME-key.pem`. Falls back to `tls.{crt,key}`, the layout of a cert-manager Secret.
 */
export function findPair (directory: string, ...names: readonly string[]): KeyPairPaths | undefined {
  return [...names, 'tls'].flatMap(name => [
    pairPaths(directory, name),
    { cert: join(directory, `${name}.pem`), key: join(directory, `${name}-key.pem`) }
  ]).find(({ key }) => existsSync(key))
}

/** Returns the path of a directory's CA bundle: `ca.crt`, unless only cfssl's `ca.pem` exists. */
export function findCaBundle (directory: string): string {
  const standard = join(directory, 'ca.crt')
  return [standard, join(directory, 'ca.pem')].find(file => existsSync(file)) ?? standard
}
