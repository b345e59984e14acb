/** The progress events and the shared context of `install` and `uninstall`. */

export type InstallPhase = 'preflight' | 'apply' | 'verify' | 'rollback'

/** A progress event, as printed by `--json`. */
export type InstallEvent =
  /** A step is starting. */
  | { readonly kind: 'step', readonly phase: InstallPhase, readonly message: string }
  /** One consequence of a restore, printed before the confirmation. */
  | { readonly kind: 'preview', readonly message: string }
  /** A change that `--dry-run` skipped. */
  | { readonly kind: 'planned', readonly message: string }
  /** Output from the service, or the reason that the current step is waiting. */
  | { readonly kind: 'progress', readonly message: string }
  | { readonly kind: 'warning', readonly code: string, readonly message: string }
  /** The command succeeded. With `--dry-run`, `changed` reports whether it would change anything. */
  | { readonly kind: 'done', readonly changed: boolean, readonly message: string }

export interface InstallContext {
  /** Aborts on timeout or interruption. The reason is a LockkeeperError. */
  readonly signal: AbortSignal
  readonly onEvent: (event: InstallEvent) => void
}
