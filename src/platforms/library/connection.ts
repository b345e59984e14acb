/** How a program reaches the etcd of its own member. */
import { readFileSync } from 'node:fs'
import type { ActiveMember } from '../../member/state/member-file.ts'

type Tls<Value> = Readonly<Record<'ca' | 'cert' | 'key', Value | undefined>>

interface LocalConnection extends Tls<Buffer> {
  readonly endpoints: string[]
}

/** Returns the paths of the files that a client needs. It needs none if the endpoint has no TLS. */
export function listTlsFiles ({ etcd: { endpoint, ca, cert, key } }: ActiveMember): Tls<string> {
  return endpoint.startsWith('https:') ? { ca, cert, key } : { ca: undefined, cert: undefined, key: undefined }
}

/**
 * Returns the endpoint, with what those files have now.
 * @throws Error if one cannot be read
 */
export function readConnection (member: ActiveMember): LocalConnection {
  const { ca, cert, key } = listTlsFiles(member)
  return { endpoints: [member.etcd.endpoint], ca: readIfSet(ca), cert: readIfSet(cert), key: readIfSet(key) }
}

function readIfSet (path: string | undefined): Buffer | undefined {
  return path === undefined ? undefined : readFileSync(path)
}
