import { LockkeeperError, UsageError } from '../../../lib/errors.ts'

/** Throws a LockkeeperError if the host fails the check. */
export type PreflightCheck = () => unknown

/**
 * Runs every check, even if an earlier one fails. The operator should learn of all problems before acting on any of
 * them, because some remedies, such as stopping the previous etcd, are disruptive. Checks run one at a time, since
 * they may switch the effective user.
 * @throws the original error if one check fails, or a UsageError that lists the failures if several do
 */
export async function runChecks (checks: readonly PreflightCheck[]): Promise<void> {
  const errors: LockkeeperError[] = []
  for (const check of checks) {
    try {
      await check()
    } catch (error) {
      if (!(error instanceof LockkeeperError)) throw error
      errors.push(error)
    }
  }
  const [first, ...others] = errors
  if (first === undefined) return
  if (others.length === 0) throw first
  const lines = errors.map(({ message }) => `  - ${message.replaceAll('\n', '\n    ')}`)
  throw new UsageError([`${errors.length} preflight checks failed. Fix them in this order:`, ...lines].join('\n'), {
    code: 'PreflightFailed'
  })
}
