/** The progress events and the shared context of `install`, `uninstall` and `restore`. */

type PlanPhase = 'preflight' | 'apply' | 'verify' | 'rollback'

/** A progress event, as printed by `--json`. */
export type PlanEvent =
  /** A step is starting. */
  | { readonly kind: 'step', readonly phase: PlanPhase, readonly message: string }
  /** One consequence of a restore, printed before the confirmation. */
  | { readonly kind: 'preview', readonly message: string }
  /** A change that `--dry-run` skipped. */
  | { readonly kind: 'planned', readonly message: string }
  /** Output from the service, or the reason that the current step is waiting. */
  | { readonly kind: 'progress', readonly message: string }
  | { readonly kind: 'warning', readonly code: string, readonly message: string }
  /** A step has failed, and the rollback, which can take minutes, is about to begin. */
  | { readonly kind: 'failed', readonly message: string }
  /** The command succeeded. With `--dry-run`, `changed` reports whether it would change anything. */
  | { readonly kind: 'done', readonly changed: boolean, readonly message: string }

export interface PlanContext {
  /** Aborts on timeout or interruption. The reason is a LockkeeperError. */
  readonly signal: AbortSignal
  readonly onEvent: (event: PlanEvent) => void
}
