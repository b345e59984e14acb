/** What all parts of one server's admission core work with. */
import type { World } from './ports.ts'
import type { Policy } from './rules/policy.ts'
import type { Views } from './view.ts'

export interface Core {
  readonly world: World
  readonly views: Views
  readonly policy: Policy
  /** The ID of this server among its replicas. */
  readonly replica: string
}
