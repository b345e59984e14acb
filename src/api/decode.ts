/**
 * Decoders for the bodies of join API responses. A response may come from a proxy, from k0s's API or from a newer
 * server, so each field is checked separately: a missing or mistyped field becomes undefined, and the rest stay usable.
 * The schemas are imported as types only, which keeps the server's dependencies out of the joiner bundle.
 */
import type { CertificateResponse, DryRunResponse, EncodedClusterCa, JoinResponse, ProblemDetails } from './schemas.ts'

/** A schema type in which every field is optional and every enum accepts unknown values. */
type Lenient<T> =
  T extends string ? string
    : T extends number | boolean | readonly unknown[] ? T
      : { readonly [Key in keyof T]?: Lenient<NonNullable<T[Key]>> | undefined }

export type ProblemBody = Lenient<Pick<ProblemDetails, 'reason' | 'detail' | 'queue'>>
export type JoinBody = Lenient<Pick<JoinResponse, 'memberId' | 'clusterId' | 'initialCluster' | 'ca' | 'clusterCa'>>
export type DryRunBody = Lenient<Pick<
  DryRunResponse,
  'verdict' | 'clusterId' | 'peerUrls' | 'etcd' | 'standalone' | 'settings' | 'servers' | 'caKeys' | 'ca' |
  'certificateError'
>>
export type CertificateBody = Lenient<CertificateResponse>

/** Decodes the fields that explain an error, or the `wait` verdict of a dry run. */
export function decodeProblem (json: unknown): ProblemBody {
  const { reason, detail, title, queue }: Unchecked<ProblemDetails> = asObject(json)
  const { position, estimatedWaitSeconds }: Unchecked<NonNullable<ProblemDetails['queue']>> = asObject(queue)
  return {
    reason: asString(reason),
    detail: asString(detail ?? title),
    queue: { position: asNumber(position), estimatedWaitSeconds: asNumber(estimatedWaitSeconds) }
  }
}

/** Decodes the response to a join request. */
export function decodeJoin (json: unknown): JoinBody {
  const { memberId, clusterId, initialCluster, ca, clusterCa }: Unchecked<JoinResponse> = asObject(json)
  const { cert, key }: Unchecked<JoinResponse['ca']> = asObject(ca)
  return {
    memberId: asString(memberId),
    clusterId: asString(clusterId),
    initialCluster: asStrings(initialCluster),
    ca: { cert: asString(cert), key: asString(key) },
    clusterCa: decodeClusterCa(clusterCa)
  }
}

function decodeClusterCa (json: unknown): JoinBody['clusterCa'] {
  const { cert, key, saKey, saPub }: Unchecked<EncodedClusterCa> = asObject(json)
  return { cert: asString(cert), key: asString(key), saKey: asString(saKey), saPub: asString(saPub) }
}

/** Decodes the response to a dry run. */
export function decodeDryRun (json: unknown): DryRunBody {
  const body: Unchecked<DryRunResponse> = asObject(json)
  const etcd: Unchecked<DryRunResponse['etcd']> = asObject(body.etcd)
  return {
    verdict: asString(body.verdict),
    clusterId: asString(body.clusterId),
    peerUrls: Array.isArray(body.peerUrls) ? body.peerUrls.map(urls => asStrings(urls) ?? []) : undefined,
    etcd: {
      versions: asStrings(etcd.versions),
      databaseBytes: asNumber(etcd.databaseBytes),
      servesRemoteClients: asBoolean(etcd.servesRemoteClients),
      flags: asTextByName(etcd.flags),
      unknownFlags: asStrings(etcd.unknownFlags)
    },
    standalone: asBoolean(body.standalone),
    settings: asTextByName(body.settings),
    servers: asStrings(body.servers),
    caKeys: asBoolean(body.caKeys),
    ca: asBoolean(body.ca),
    certificateError: asString(body.certificateError)
  }
}

/** Decodes the response to a certificate signing request. */
export function decodeCertificate (json: unknown): CertificateBody {
  const { certificate, ca }: Unchecked<CertificateResponse> = asObject(json)
  return { certificate: asString(certificate), ca: asString(ca) }
}

/** The field names of a schema, with values that have yet to be checked. */
type Unchecked<Schema> = Partial<Record<keyof Schema, unknown>>

function asObject (value: unknown): object {
  return typeof value === 'object' && value !== null ? value : {}
}

function asString (value: unknown): string | undefined {
  return typeof value === 'string' ? value : undefined
}

function asNumber (value: unknown): number | undefined {
  return typeof value === 'number' ? value : undefined
}

function asStrings (value: unknown): string[] | undefined {
  return Array.isArray(value) ? value.filter(item => typeof item === 'string') : undefined
}

function asBoolean (value: unknown): boolean | undefined {
  return typeof value === 'boolean' ? value : undefined
}

function asTextByName (value: unknown): Record<string, string> | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  return Object.fromEntries(Object.entries(value).filter(([, text]) => typeof text === 'string'))
}
