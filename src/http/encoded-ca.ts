/** CA files in answers: standard base64 with padding of their bytes, which is Go's encoding of []byte. */
import type { ClusterCa as ClusterCaFiles } from '../pki/ca-files.ts'
import type { EncodedClusterCa } from '../api/schemas.ts'

export function encodeBase64 (pem: string): string {
  return Buffer.from(pem).toString('base64')
}

export function encodeClusterCa ({ key, cert, saKey, saPub }: ClusterCaFiles): EncodedClusterCa {
  return { key: encodeBase64(key), cert: encodeBase64(cert), saKey: encodeBase64(saKey), saPub: encodeBase64(saPub) }
}
