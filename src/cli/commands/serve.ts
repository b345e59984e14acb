import { once } from 'node:events'
import type { Command } from 'commander'
import { serveOptions } from '../../config/options.ts'
import type { ServeFlags } from '../../config/options.ts'
import { EXIT } from '../../lib/errors.ts'
import { onInterrupt } from '../../lib/signals.ts'
import type { Backend } from '../../server/backend.ts'
import type { Lifecycle } from '../../server/context.ts'
import { ActionCommand } from '../command.ts'
import { withOptions } from '../options.ts'
import { buildBanner } from '../output/banner.ts'
import { dropPrivilegesForServer } from '../server-owner.ts'

/** The process exits this long after a signal, even if graceful shutdown hangs. */
const SHUTDOWN_TIMEOUT_MS = 2_000

/** Creates the `lockkeeper serve` command. */
export function serveCommand (): Command {
  const command = new ActionCommand('serve', { dropPrivileges: dropPrivilegesForServer, checksVolume: true })
    .summary('run only the join API, for an etcd that is already running')
    .description('Runs the HTTPS join API for the cluster at --etcd-endpoints, for k0s, or for a member on this host ' +
      'that `lockkeeper join` or systemd runs. Never runs etcd, and never creates a cluster.')
    .addHelpText('after', `
Options can also be set in the environment or in the --config file.

Examples:
  lockkeeper serve --listen :9443
  lockkeeper serve --k0s
  lockkeeper serve --etcd-endpoints https://10.0.0.1:2379,https://10.0.0.2:2379 \\
    --etcd-ca ca.crt --etcd-cert client.crt --etcd-key client.key --pki-dir /var/lib/k0s/pki
`)
  return withOptions(command, serveOptions()).action(serve)
}

async function serve (flags: ServeFlags): Promise<void> {
  // Import lazily, so that the help and usage errors appear without first loading Fastify.
  const { createLogger } = await import('../../lib/logger.ts')
  const { startJoinApi } = await import('../../server/core.ts')
  const logger = createLogger(flags.logLevel, flags.logFormat)
  const shutdown = new AbortController()
  onInterrupt(signal => {
    setTimeout(() => process.exit(EXIT.failed), SHUTDOWN_TIMEOUT_MS).unref()
    shutdown.abort(signal)
  })
  const signalReceived = once(shutdown.signal, 'abort').then(() => String(shutdown.signal.reason))

  const options = { flags, logger, openDefaultBackend, startupSignal: shutdown.signal }
  const server = await startJoinApi(options).catch((error: unknown) => {
    if (!shutdown.signal.aborted) throw error
    return undefined
  })
  if (server === undefined) return
  process.stdout.write(await buildBanner(server, flags, 'serve'))
  logger.info({ event: 'ready', url: server.url }, 'server started')

  try {
    const signal = await Promise.race([signalReceived, server.memberChanged ?? signalReceived])
    logger.info({ event: 'stopping', signal }, 'shutting down')
  } finally {
    await server.close()
  }
}

/** Loads the code for members only if it is needed, so that an attached server runs nothing but the core. */
async function openDefaultBackend (lifecycle: Lifecycle): Promise<Backend> {
  const { openLocalBackend } = await import('../local-backend.ts')
  return openLocalBackend(lifecycle)
}
