/** A mistake in the options, a file that one of them names included: one line that names the option. */
export class UsageError extends Error {
  override readonly name = 'UsageError'
}
