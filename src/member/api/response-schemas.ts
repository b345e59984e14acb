/**
 * What the joiner accepts from the join API. A response may come from a proxy, from k0s's API or from another version
 * of the server. So every field is optional, and unknown fields, reasons and verdicts are allowed.
 */
import * as Type from 'typebox'
import type { Static } from 'typebox'
import {
  CertificateResponse, DryRunResponse, EtcdCompatibility, JoinResponse, ProblemDetails, QueuePosition
} from '../../api/schemas/schemas.ts'

export const ProblemBody = Type.Partial(Type.Object({
  ...Type.Pick(ProblemDetails, ['title', 'detail']).properties,
  reason: Type.String(),
  queue: Type.Partial(QueuePosition)
}))
export type ProblemBody = Static<typeof ProblemBody>

export const JoinBody = Type.Partial(Type.Object({
  ...JoinResponse.properties,
  ca: Type.Partial(Type.Pick(JoinResponse.properties.ca, ['cert', 'key'])),
  role: Type.String()
}))
export type JoinBody = Static<typeof JoinBody>

export const DryRunBody = Type.Partial(Type.Object({
  ...DryRunResponse.properties,
  ...ProblemBody.properties,
  verdict: Type.String(),
  etcd: Type.Partial(EtcdCompatibility)
}))
export type DryRunBody = Static<typeof DryRunBody>

export const CertificateBody = Type.Partial(CertificateResponse)
export type CertificateBody = Static<typeof CertificateBody>
