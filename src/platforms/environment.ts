/**
 * Where a command runs: on a host, or inside an orchestrator that runs the node. `cli/environment.ts` chooses that
 * once. On a host, `cli/platform.ts` then chooses a platform for each member.
 */
import type { FastifyBaseLogger } from 'fastify'
import type { Finding } from '../api/status/findings.ts'
import type { RestoreHost } from '../cluster/restore/host.ts'
import type { RunFlags } from '../config/options.ts'
import { UsageError } from '../lib/errors.ts'
import type { Message } from '../lib/message.ts'
import type { Platform } from '../member/platform.ts'
import type { MemberDir } from '../member/state/directory.ts'

export interface Environment {
  /** True if it runs exactly one node, which needs no command to start. A host can have any number, or none. */
  readonly hasFixedNode: boolean
  /** Why a command cannot create a cluster here. */
  readonly bootstrapBlocker?: Message
  /** Why a command cannot rotate the CAs here. */
  readonly rotationBlocker?: Message
  /** @throws RefusedError if the node's directory has the data of another node */
  requireOwnData: () => Promise<void>
  /** Reports why the node cannot use its directory, for `doctor`. */
  diagnoseStorage: (memberDir: MemberDir) => Promise<Finding | undefined>
  /** Implements `member keep`, and returns a sentence on the outcome. */
  keepMember: () => Promise<string>
  /** Returns the platform of the fixed node's member. This and the next two replace a host's own choice. */
  openPlatform?: (memberDir: MemberDir) => Platform
  /** Runs the fixed node until `signal` aborts. */
  runNode?: (flags: RunFlags, logger: FastifyBaseLogger, signal: AbortSignal) => Promise<void>
  /**
   * Prepares a restore onto the fixed node.
   * @param hostOption an option of the command that configures a host, if it has any
   * @throws UsageError if that option does not apply
   */
  prepareRestore?: (hostOption: string | undefined) => Promise<FixedRestoreTarget>
}

interface FixedRestoreTarget {
  /** Where the lock is that excludes another restore. */
  readonly lockDir: string
  readonly openHost: () => Promise<RestoreHost>
}

export const HOST_ENVIRONMENT: Environment = {
  hasFixedNode: false,
  requireOwnData: async () => undefined,
  diagnoseStorage: async () => undefined,
  async keepMember () {
    throw new UsageError('cannot keep a member here: nothing imports data on a host')
  }
}
