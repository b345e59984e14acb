/** Repeats a request to the join server until it succeeds, is refused or times out. */
import { systemClock } from '../../lib/clock.ts'
import { toErrorCode } from '../../lib/error-codes.ts'
import { errorCode, errorMessage, hasErrorCode, LockkeeperError, RefusedError } from '../../lib/errors.ts'
import { backoffMs } from '../../lib/poll.ts'
import { ApiConnectionError, describeResponse } from '../api/client.ts'
import type { ApiResponse } from '../api/client.ts'
import { JoinError, MemberUsageError } from '../errors.ts'
import type { JoinEventListener, WaitingEvent } from '../events.ts'

/** Load balancers close idle connections after 30 to 60 seconds by default. */
const LONG_POLL_SECONDS = 25
/** The backoff applies only if there is no Retry-After header. */
export const MAX_BACKOFF_MS = 5_000
const RETRYABLE_CLIENT_ERRORS = [408, 425, 429]

/** A response with a permanent 4xx status. */
export class ServerRefusal extends RefusedError {
  readonly status: number
  /** As the server has sent it. Unlike `code`, it may be one that this version does not know. */
  readonly reason: string | undefined

  constructor (response: ApiResponse, hint?: string) {
    const { status, problem: { reason } } = response
    super(describeResponse(response), { code: toErrorCode(reason, 'Refused'), hint })
    this.status = status
    this.reason = reason
  }
}

export interface ServerPollOptions {
  /** The deadline on the `performance.now()` clock. */
  readonly deadlineMs: number
  /** The reasons to wait that end the polling instead. */
  readonly giveUpOn?: ReadonlySet<string> | undefined
  readonly signal: AbortSignal
  readonly onEvent: JoinEventListener
}

/** If `blocker` is set, it is reported instead of the server's reason. */
type PollResult<Value> =
  | { readonly done: true, readonly value: Value }
  | { readonly done: false, readonly blocker?: Pick<WaitingEvent, 'reason' | 'detail'> }

interface PollRequest<Body, Value> {
  /** Whether the server holds the request for up to `waitSeconds`. */
  readonly isLongPoll: boolean
  readonly send: (waitSeconds: number) => Promise<ApiResponse<Body>>
  /** Receives every response that is not a refusal or a redirect. */
  readonly evaluate: (response: ApiResponse<Body>) => Promise<PollResult<Value>>
}

/**
 * Sends a request until `evaluate` accepts the response. Emits a `waiting` event before each retry.
 * @throws RefusedError if the server refuses the request
 * @throws JoinError if the deadline passes, or the server is untrusted or redirects
 * @throws LockkeeperError whose code is the reason, if that is in `giveUpOn`
 */
export async function pollServer<Body, Value> (
  request: PollRequest<Body, Value>, { deadlineMs, giveUpOn, signal, onEvent }: ServerPollOptions
): Promise<Value> {
  // The first request returns immediately, so that the queue position can be shown without delay.
  let waitSeconds = 0
  let failures = 0
  for (;;) {
    const attempt = await sendOnce(request, waitSeconds, signal)
    if (attempt.done) return attempt.value

    const { event, retryAfterMs } = attempt
    if (giveUpOn?.has(event.reason) === true) {
      throw new LockkeeperError(event.detail, { code: toErrorCode(event.reason, 'Failed') })
    }
    failures = retryAfterMs === undefined ? failures + 1 : 0
    const delayMs = addJitter(retryAfterMs ?? backoffMs(failures, MAX_BACKOFF_MS))
    if (performance.now() + delayMs >= deadlineMs) {
      throw new JoinError('Timeout', `not admitted within --timeout: ${event.detail}`)
    }
    onEvent(event)
    await systemClock.sleep(delayMs, signal)
    signal.throwIfAborted()
    waitSeconds = Math.min(LONG_POLL_SECONDS, Math.ceil(Math.max(0, deadlineMs - performance.now()) / 1_000))
  }
}

/**
 * Throws if a response shows that retrying will not help.
 * @throws RefusedError for a permanent 4xx status
 * @throws JoinError for a redirect
 */
export function throwIfRefused (response: ApiResponse): void {
  const { status } = response
  if (status >= 300 && status < 400) {
    throw new JoinError('ServerRedirected', 'cannot join: the server responded with a redirect, and tokens are never ' +
      'sent to another URL', { hint: 'Create a token with the correct --external-url' })
  }
  if (status === 404 && response.problem.reason === undefined) {
    const hint = 'Check that the server\'s URL, with any prefix, leads to Lockkeeper, and not to the join API of k0s'
    throw new ServerRefusal(response, hint)
  }
  // An application that embeds the API may issue tokens of its own.
  if (status === 401) throw new ServerRefusal(response, 'Create a new token, such as with `lockkeeper token create`')
  if (status >= 400 && status < 500 && !RETRYABLE_CLIENT_ERRORS.includes(status)) {
    throw new ServerRefusal(response)
  }
}

type Attempt<Value> =
  | { readonly done: true, readonly value: Value }
  | { readonly done: false, readonly event: WaitingEvent, readonly retryAfterMs?: number | undefined }

async function sendOnce<Body, Value> (
  { isLongPoll, send, evaluate }: PollRequest<Body, Value>, waitSeconds: number, signal: AbortSignal
): Promise<Attempt<Value>> {
  const sentAtMs = performance.now()
  let response: ApiResponse<Body>
  try {
    response = await send(waitSeconds)
  } catch (error) {
    throwUnlessRetryable(error, signal)
    return { done: false, event: { kind: 'waiting', reason: errorCode(error), detail: errorMessage(error) } }
  }
  throwIfRefused(response)
  const result = await evaluate(response)
  if (result.done) return result

  // A long poll that ran its full duration can be repeated immediately.
  const wasHeld = isLongPoll && response.status === 503 && performance.now() - sentAtMs >= waitSeconds * 1_000
  const retryAfterMs = wasHeld && response.retryAfterMs !== undefined ? 0 : response.retryAfterMs
  return { done: false, event: { ...toWaitingEvent(response), ...result.blocker }, retryAfterMs }
}

function throwUnlessRetryable (cause: unknown, signal: AbortSignal): void {
  if (signal.aborted) throw new JoinError('Interrupted', errorMessage(cause), { cause })
  if (hasErrorCode(cause, 'TokenUnavailable')) return
  if (cause instanceof MemberUsageError) throw cause
  if (!(cause instanceof ApiConnectionError)) throw new JoinError('ServerUnreachable', errorMessage(cause), { cause })
  if (cause.code === 'ServerUntrusted') throw new JoinError(cause.code, cause.parts, { cause })
}

function toWaitingEvent (response: ApiResponse): WaitingEvent {
  const { reason = 'UnexpectedResponse', queue } = response.problem
  return {
    kind: 'waiting',
    reason,
    detail: describeResponse(response),
    position: queue?.position,
    estimatedWaitMs: queue?.estimatedWaitSeconds === undefined ? undefined : queue.estimatedWaitSeconds * 1_000
  }
}

/** Spreads out joiners that received the same Retry-After. */
function addJitter (delayMs: number): number {
  return delayMs * (1 + Math.random() / 4)
}
