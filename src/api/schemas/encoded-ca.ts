/** The wire encoding of CA files. */
import type { ClusterCa } from '../../pki/trust/trust.ts'
import type { EncodedClusterCa } from './schemas.ts'

/** Encodes a PEM file as padded standard base64, which is how Go marshals a []byte to JSON. */
export function encodeBase64 (pem: string): string {
  return Buffer.from(pem).toString('base64')
}

/** Encodes the cluster CA and service account keys for a response body. */
export function encodeClusterCa ({ key, cert, saKey, saPub }: ClusterCa): EncodedClusterCa {
  return { key: encodeBase64(key), cert: encodeBase64(cert), saKey: encodeBase64(saKey), saPub: encodeBase64(saPub) }
}
