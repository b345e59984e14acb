/**
 * Parses the bodies of join API responses. A response may come from a proxy, from k0s's API or from another version of
 * the server. So every field is optional, and unknown fields, reasons and verdicts are allowed. A body with a mistyped
 * field counts as empty.
 */
import * as Type from 'typebox'
import type { Static } from 'typebox'
import { selectPlainUrls } from '../../admission/rules/peer-url.ts'
import {
  CertificateResponse, DryRunResponse, EtcdCompatibility, JoinResponse, ProblemDetails, QueuePosition
} from '../../api/schemas/schemas.ts'
import { jsonParser } from '../../lib/json.ts'

const ProblemBody = Type.Partial(Type.Object({
  ...Type.Pick(ProblemDetails, ['title', 'detail']).properties,
  reason: Type.String(),
  queue: Type.Partial(QueuePosition)
}))
export type ProblemBody = Static<typeof ProblemBody>

const JoinBody = Type.Partial(Type.Object({
  ...JoinResponse.properties,
  ca: Type.Partial(Type.Pick(JoinResponse.properties.ca, ['cert', 'key'])),
  role: Type.String()
}))
export type JoinBody = Static<typeof JoinBody>

const DryRunBody = Type.Partial(Type.Object({
  ...DryRunResponse.properties,
  ...ProblemBody.properties,
  verdict: Type.String(),
  etcd: Type.Partial(EtcdCompatibility)
}))
export type DryRunBody = Static<typeof DryRunBody>

const CertificateBody = Type.Partial(CertificateResponse)
export type CertificateBody = Static<typeof CertificateBody>

const parseProblemJson = jsonParser(ProblemBody)

/** Parses the fields that explain an error, or the `wait` verdict of a dry run. */
export function parseProblem (text: string): ProblemBody {
  const problem = parseProblemJson(text)
  if (problem !== undefined) return problem
  // Proxies and k0s report errors as HTML or plain text. JSON is never quoted, because it may contain keys.
  return text.trimStart().startsWith('{') ? {} : { detail: text }
}

/** Parses the response to a join request. */
export const parseJoin = orEmpty<JoinBody>(jsonParser(JoinBody))

/** Parses the response to a dry run. */
export const parseDryRun = orEmpty<DryRunBody>(jsonParser(DryRunBody))

/** Returns the plain peer URLs of each member that a dry run lists as reachable. */
export function listPeerUrls ({ reachableMembers = [] }: DryRunBody): ReadonlyArray<readonly string[]> {
  return selectPlainUrls(reachableMembers.map(({ peerURLs }) => peerURLs))
}

/** Parses the response to a certificate signing request. */
export const parseCertificate = orEmpty<CertificateBody>(jsonParser(CertificateBody))

function orEmpty<Body> (parse: (text: string) => Partial<Body> | undefined): (text: string) => Partial<Body> {
  return text => parse(text) ?? {}
}
