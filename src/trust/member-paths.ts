/** What can be said about a member's CA files without parsing them. Commands such as `status` load only this. */
import { existsSync } from 'node:fs'
import * as durable from '../lib/durable.ts'
import { locateMemberCas } from './layout.ts'
import type { MemberRoot } from './layout.ts'

/** Returns the path of the bundle whose certificates a member's etcd accepts. It is for TLS settings and messages. */
export function trustedCaFile (directory: MemberRoot): string {
  return locateMemberCas(directory).etcd.cert
}

/** Returns the path of the etcd CA's key, for a message or a state file. */
export function caKeyFile (directory: MemberRoot): string {
  return locateMemberCas(directory).etcd.key
}

/** Reports whether a member has its cluster's etcd CA. */
export function hasStoredCa (directory: MemberRoot): boolean {
  return existsSync(trustedCaFile(directory))
}

/** Reports whether a member was granted the CA keys. */
export function hasCaKeys (directory: MemberRoot): boolean {
  return existsSync(caKeyFile(directory))
}

/** Removes the temporary files that a power failure has left beside a member's certificates and keys. */
export async function removePkiLeftovers (directory: MemberRoot): Promise<void> {
  const { pkiDir, clusterDir } = locateMemberCas(directory)
  for (const path of [pkiDir, clusterDir]) await durable.removeLeftovers(path)
}
