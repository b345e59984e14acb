import { once } from 'node:events'
import { isIP } from 'node:net'
import { Command } from 'commander'
import { defaultDataDir, serveOptions } from '../../config/options.ts'
import type { ServeFlags } from '../../config/options.ts'
import { EXIT, UsageError } from '../../lib/errors.ts'
import { hostAddresses, isLoopback, urlHost } from '../../lib/net.ts'
import { commandName } from '../../lib/program.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { VERSION } from '../../lib/version.ts'
import type { RunningServer } from '../../server/start.ts'
import { parseOperands } from '../operands.ts'
import { withOptions } from '../options.ts'

/** The process exits this long after a signal, even if graceful shutdown hangs. */
const SHUTDOWN_TIMEOUT_MS = 2_000
/** Applies if the server may be running etcd, which takes up to ten seconds to transfer leadership and stop. */
const MEMBER_SHUTDOWN_TIMEOUT_MS = 15_000

/** Creates the `lockkeeper serve` command. */
export function serveCommand (): Command {
  const command = new Command('serve')
    .summary('run the join API')
    .description('Runs the HTTPS join API for the member on this host, or for the cluster at --etcd-endpoints. ' +
      'If there is neither, and --listen is on loopback or --init is set, bootstraps a cluster and runs its first ' +
      'member as a child process.')
    .usage('[options] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Options can also be set in the environment or in the --config file.

Examples:
  lockkeeper serve
  lockkeeper serve --listen :9443 --init
  lockkeeper serve --k0s
  lockkeeper serve --etcd-endpoints https://10.0.0.1:2379,https://10.0.0.2:2379 \\
    --etcd-ca ca.crt --etcd-cert client.crt --etcd-key client.key --pki-dir /var/lib/k0s/pki
`)
  return withOptions(command, serveOptions()).action(async (flags: Omit<ServeFlags, 'etcdFlags'>) => {
    const { tokenArgument, etcdFlags } = parseOperands(command)
    if (tokenArgument !== undefined) throw new UsageError('`serve` takes no arguments. Put etcd flags after --')
    await serve({ ...flags, etcdFlags })
  })
}

async function serve (flags: ServeFlags): Promise<void> {
  // Import lazily, so that the help and usage errors appear without first loading Fastify.
  const { createLogger } = await import('../../lib/logger.ts')
  const { startServer } = await import('../../server/start.ts')
  const { openBackend } = await import('../backend.ts')
  const logger = createLogger(flags.logLevel, flags.logFormat)
  const shutdown = new AbortController()
  const mayRunEtcd = flags.etcdEndpoints === undefined && flags.memberDir === undefined
  onInterrupt(signal => {
    setTimeout(() => process.exit(EXIT.failed), mayRunEtcd ? MEMBER_SHUTDOWN_TIMEOUT_MS : SHUTDOWN_TIMEOUT_MS).unref()
    shutdown.abort(signal)
  })
  const signalReceived = once(shutdown.signal, 'abort').then(() => String(shutdown.signal.reason))

  const options = { flags, logger, openBackend, startupSignal: shutdown.signal }
  const server = await startServer(options).catch((error: unknown) => {
    if (!shutdown.signal.aborted) throw error
    return undefined
  })
  if (server === undefined) return
  process.stdout.write(await buildBanner(server, flags))
  logger.info({ event: 'ready', url: server.url }, 'server started')

  try {
    const signal = await Promise.race([signalReceived, server.memberStopped ?? signalReceived])
    logger.info({ event: 'stopping', signal }, 'shutting down')
  } finally {
    await server.close()
  }
}

async function buildBanner (server: RunningServer, flags: ServeFlags): Promise<string> {
  const { url, caFile, etcdEndpoints, etcdFinding } = server
  const instructions = etcdFinding === undefined
    ? await buildJoinInstructions(server, flags)
    : `Members cannot join yet. ${sanitize(etcdFinding.message)}\n${etcdFinding.remediation}`
  return `
Lockkeeper ${VERSION} admits controllers to etcd, one at a time.

  API    ${url}  (CA: ${caFile})
  etcd   ${etcdEndpoints.join(', ')}
  data   ${flags.dataDir}

${instructions}
${process.stdout.isTTY ? '\nPress Ctrl-C to stop the server. Its data is preserved.\n' : ''}
`
}

async function buildJoinInstructions (server: RunningServer, flags: ServeFlags): Promise<string> {
  const { dataDir, k0s } = flags
  const { url, hasEtcdCaKey, createJoinToken } = server
  if (k0s !== undefined) return 'To add a controller, create a token as usual:\n\n  k0s token create --role controller'
  const isDefaultDir = dataDir === (process.env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(process.env))
  const lockkeeper = commandName()
  const tokenCommand = `${lockkeeper} token create${isDefaultDir ? '' : ` --data-dir ${quoteShellArg(dataDir)}`}`
  if (!hasEtcdCaKey) {
    return 'This server does not have the etcd CA key (see --pki-dir), so each joiner must provide its ' +
      `certificates with --cert-dir. To add a member, first create a join token:\n\n  ${tokenCommand}`
  }
  if (isLoopback(urlHost(url))) {
    return 'To add a member, run the following in another terminal:\n\n' +
      `  ${tokenCommand} | ${lockkeeper} join --token-file -`
  }
  const networkHint = 'All hosts must be able to reach each other on port 2380, and this host on port ' +
    `${new URL(url).port || 443}.${formatAddressHint(flags, urlHost(url))}`
  // Print a token only to a terminal. Other users may be able to read a service's journal.
  const created = process.stdout.isTTY ? await createJoinToken() : undefined
  const source = created?.ok === true
    ? `this token, which expires in one hour:\n\n  ${created.token}`
    : `a token from:\n\n  ${tokenCommand}`
  return `To add members, run \`lockkeeper join --token-file -\` on each host, and paste ${source}\n\n${networkHint}`
}

/**
 * Suggests another address to advertise if the host has several. The automatic choice can be wrong: under Vagrant,
 * for example, every host has the same first address.
 */
function formatAddressHint ({ listen, externalUrl, memberDir }: ServeFlags, advertised: string): string {
  const alternative = hostAddresses().find(address => address !== advertised && isIP(address) === isIP(advertised))
  if ((listen.host ?? externalUrl ?? memberDir) !== undefined || alternative === undefined) return ''
  return ` This host advertises ${advertised}. If other hosts cannot reach that address, restart the server ` +
    `with a different one, such as --listen ${alternative}:${listen.port}.`
}
