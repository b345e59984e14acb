/** The two forms of an error's body. */
import { REASONS } from '../../lib/reasons.ts'
import type { ReasonCode } from '../../lib/reasons.ts'
import type { ProblemDetails } from './schemas.ts'

/** client-go truncates longer error bodies. */
const MAX_TEXT_LENGTH = 2_000
/** The body of a 401 from the k0s API. The k0s tests assert on it. */
const GO_AWAY = 'go away'

/** Returns the fields that every error has in `application/problem+json` (RFC 9457). */
export function buildProblemDetails (reason: ReasonCode, detail: string): ProblemDetails {
  const { status, title } = REASONS[reason]
  return { type: `urn:lockkeeper:reason:${reason}`, title, status, detail, reason }
}

/** Formats an error as one line of `text/plain`. */
export function formatProblemText (reason: ReasonCode, detail: string): string {
  const text = reason === 'Unauthorized' ? GO_AWAY : `${reason}: ${detail}`
  return text.replace(/\s+/g, ' ').slice(0, MAX_TEXT_LENGTH)
}
