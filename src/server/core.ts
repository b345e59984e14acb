/**
 * The entry point of the core: the join API, for an etcd that k0s or another tool runs. `lockkeeper serve` calls it.
 * Nothing that it imports installs, runs or restores a member; test/unit/architecture.test.ts enforces that.
 */
import { parseEtcdAccess } from '../config/etcd-access.ts'
import { openAttachedBackend } from './backend.ts'
import type { Backend } from './backend.ts'
import type { Lifecycle } from './context.ts'
import { attachToK0s } from './k0s/monitor.ts'
import { startReloadingServer } from './reload.ts'
import type { RunningServer, ServerOptions } from './start.ts'

export interface JoinApiOptions extends Omit<ServerOptions, 'openBackend'> {
  /** Finds the cluster if the flags name no etcd endpoints. */
  readonly openDefaultBackend: ServerOptions['openBackend']
}

/**
 * Starts the join API, and resolves once it is listening.
 * @throws UsageError if a flag, or a file that it names, is unusable
 */
export async function startJoinApi ({ openDefaultBackend, ...options }: JoinApiOptions): Promise<RunningServer> {
  const { flags } = options
  async function openBackend (lifecycle: Lifecycle): Promise<Backend> {
    const access = parseEtcdAccess(flags)
    const backend = access === undefined
      ? await openDefaultBackend(lifecycle)
      : await openAttachedBackend(lifecycle, access)
    return flags.k0s === undefined ? backend : attachToK0s(backend, flags.k0s, flags)
  }
  return startReloadingServer({ ...options, openBackend })
}
