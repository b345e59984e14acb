/** CA files in answers: standard base64 with padding of their bytes, which is Go's encoding of []byte. */
import type { Static } from '@fastify/type-provider-typebox'
import type { ClusterCa as ClusterCaFiles } from '../pki/ca-files.ts'
import type { ClusterCa } from '../api/schemas.ts'

export function base64 (pem: string): string {
  return Buffer.from(pem).toString('base64')
}

export function encodedCa ({ key, cert, saKey, saPub }: ClusterCaFiles): Static<typeof ClusterCa> {
  return { key: base64(key), cert: base64(cert), saKey: base64(saKey), saPub: base64(saPub) }
}
