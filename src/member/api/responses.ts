/** Parses the bodies of join API responses. A body with a mistyped field counts as empty. */
import { selectPlainUrls } from '../../admission/rules/peer-url.ts'
import { jsonParser } from '../../lib/json.ts'
import { CertificateBody, DryRunBody, JoinBody, ProblemBody } from './response-schemas.ts'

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
