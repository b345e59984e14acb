/** Error types and helpers shared by all modules. */
import { constants } from 'node:os'
import type { ErrorCode } from './error-codes.ts'
import { formatLine } from './message.ts'
import type { Message } from './message.ts'

/** Precedes a command's fatal error on stderr. The installer relies on it to find that error in a service's journal. */
export const ERROR_PREFIX = 'lockkeeper: '

/** The exit codes of all commands. */
export const EXIT = { success: 0, failed: 1, usage: 2, refused: 3 } as const

export interface LockkeeperErrorOptions extends ErrorOptions, Omit<Message, 'summary'> {
  readonly code?: ErrorCode
}

/** An expected failure that the operator can resolve. Branch on `code`; the message may change between releases. */
export class LockkeeperError extends Error {
  override readonly name: string = 'LockkeeperError'
  /** The exit code of a command that fails with this error. */
  readonly exitCode: number = EXIT.failed
  readonly code: ErrorCode
  /** The parts of `message`, which has them all in one line. */
  readonly parts: Message

  /** @param message the summary, or a whole message. The parts in `options` replace its own. */
  constructor (message: string | Message, options: LockkeeperErrorOptions = {}) {
    const { summary, evidence, hint, runbook } = { ...toMessage(message), ...options }
    const parts = { summary, evidence, hint, runbook }
    super(formatLine(parts), options)
    this.code = options.code ?? 'Failed'
    this.parts = parts
  }
}

/** An invalid option, or an unusable file that an option refers to. */
export class UsageError extends LockkeeperError {
  override readonly name = 'UsageError'
  override readonly exitCode = EXIT.usage

  constructor (message: string | Message, options: LockkeeperErrorOptions = {}) {
    super(message, { code: 'InvalidUsage', ...options })
  }
}

/** The server or a safety check refused the operation, and retrying will not help. */
export class RefusedError extends LockkeeperError {
  override readonly name = 'RefusedError'
  override readonly exitCode = EXIT.refused
}

/** Returns the stable code of a caught value, or `Failed` if it has none. */
export function errorCode (error: unknown): ErrorCode {
  return error instanceof LockkeeperError ? error.code : 'Failed'
}

/** Returns the message of a caught value, which need not be an Error. */
export function errorMessage (error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}

/** Returns the parts of a caught value's message. */
export function errorParts (error: unknown): Message {
  return error instanceof LockkeeperError ? error.parts : { summary: errorMessage(error) }
}

/** Returns the message of a cause, with the operation that it has failed before its summary. */
export function wrapError (operation: string, cause: unknown): Message {
  const parts = errorParts(cause)
  return { ...parts, summary: `${operation}: ${parts.summary}` }
}

function toMessage (message: string | Message): Message {
  return typeof message === 'string' ? { summary: message } : message
}

/** Returns an error followed by its causes, outermost first. */
export function listCauses (error: unknown): Error[] {
  return error instanceof Error ? [error, ...listCauses(error.cause)] : []
}

/** One of our codes, the operating system's, the resolver's or Node's. */
export type KnownErrorCode =
  | ErrorCode | keyof typeof constants.errno | 'ENOTFOUND' | 'EAI_AGAIN' | 'ERR_MODULE_NOT_FOUND' | 'MODULE_NOT_FOUND'

/** Reports whether `error` has one of the given codes, such as `ENOENT`. */
export function hasErrorCode (error: unknown, ...codes: readonly KnownErrorCode[]): boolean {
  if (!(error instanceof Error)) return false
  // Node has no name for an exceeded disk quota, and reports "Unknown system error -122".
  if ('errno' in error && error.errno === -constants.errno.EDQUOT) return codes.includes('EDQUOT')
  return 'code' in error && codes.some(code => code === error.code)
}

/** Returns a rejection handler that turns errors with these codes into undefined, and rethrows every other. */
export function ignoreCodes (...codes: readonly KnownErrorCode[]): (error: unknown) => undefined {
  return error => {
    if (!hasErrorCode(error, ...codes)) throw error
  }
}

/** A rejection handler that turns ENOENT into undefined and rethrows every other error. */
export const ignoreNotFound = ignoreCodes('ENOENT')

/** A rejection handler for paths that may vanish or be hidden, such as a process's entries in /proc. */
export const ignoreExitedOrHidden = ignoreCodes('ENOENT', 'ESRCH', 'EACCES', 'EPERM')
