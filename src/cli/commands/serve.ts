/** `lockkeeper serve` */
import { once } from 'node:events'
import { isIP } from 'node:net'
import { Command } from 'commander'
import { configOption, defaultDataDir, serveOptions } from '../../config/options.ts'
import type { ServeFlags } from '../../config/options.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { commandName } from '../../lib/program.ts'
import type { RunningServer } from '../../server/start.ts'
import { hostAddresses, urlHost, isLoopback } from '../../lib/net.ts'
import { VERSION } from '../../lib/version.ts'
import { CommandError, EXIT } from '../errors.ts'

/** After a signal, the process ends within this time, whatever hangs. */
const CLOSE_WITHIN_MS = 2_000

export function serveCommand (): Command {
  const command = new Command('serve')
    .summary('run the join API')
    .description('Runs the HTTPS join API. By default it also runs its own etcd member, ' +
      'with its own PKI, in the data directory. With --etcd-endpoints it serves an existing cluster.')
    .addHelpText('after', `
You can also set each option with the variable in brackets, or in the --config file.

Examples:
  lockkeeper serve
  lockkeeper serve --listen :9443
  lockkeeper serve --k0s
  lockkeeper serve --etcd-endpoints https://10.0.0.1:2379,https://10.0.0.2:2379 \\
    --etcd-ca ca.crt --etcd-cert client.crt --etcd-key client.key --pki-dir /var/lib/k0s/pki
`)
  for (const option of [configOption(), ...serveOptions()]) command.addOption(option)
  return command.action(async (flags: ServeFlags) => { await serve(flags) })
}

async function serve (flags: ServeFlags): Promise<void> {
  // Loaded only now: a mistyped flag need not wait for Fastify and the etcd client.
  const { createLogger } = await import('../../lib/logger.ts')
  const { startServer } = await import('../../server/start.ts')
  const logger = createLogger(flags.logLevel, flags.logFormat)
  const stopping = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => {
      setTimeout(() => process.exit(EXIT.failed), CLOSE_WITHIN_MS).unref()
      stopping.abort(signal)
    })
  }
  const stopped = once(stopping.signal, 'abort').then(() => String(stopping.signal.reason))

  const server = await startServer(flags, logger, stopping.signal).catch((error: unknown) => {
    if (!stopping.signal.aborted) throw error
    return undefined
  })
  if (server === undefined) return
  process.stdout.write(await welcome(server, flags))
  logger.info({ event: 'ready', url: server.url }, 'server started')
  const failed = server.failed.then(why => new CommandError(`stopped, because its own etcd stopped: ${why}`))
  const reason = await Promise.race([stopped, failed])
  logger.info({ signal: reason instanceof CommandError ? undefined : reason }, 'stopping')
  await server.close()
  if (reason instanceof CommandError) throw reason
}

async function welcome (server: RunningServer, flags: ServeFlags): Promise<string> {
  const { url, caFile, etcdDescription: etcd, etcdFinding: trouble } = server
  const next = trouble === undefined
    ? await nextStep(server, flags)
    : `But nobody can join yet: ${sanitize(trouble.message)}\n${trouble.remediation}`
  return `
Lockkeeper ${VERSION} lets controllers into etcd, one at a time.

  API    ${url}  (CA: ${caFile})
  etcd   ${etcd}
  data   ${flags.dataDir}

${next}

Ctrl-C stops the server; its data stays.

`
}

/** Nobody knows which of them the other hosts reach: in Vagrant, the first one is the same on every host. */
function otherAddresses ({ listen, externalUrl }: ServeFlags, chosen: string): string {
  const others = hostAddresses().filter(address => address !== chosen && isIP(address) === isIP(chosen))
  if (listen.host !== undefined || externalUrl !== undefined || others.length === 0) return ''
  return ` They will use ${chosen}. If they do not reach that, start the server with another address of this host, ` +
    `such as --listen ${others[0]}:${listen.port}.`
}

async function nextStep (server: RunningServer, flags: ServeFlags): Promise<string> {
  const { dataDir, k0s } = flags
  const { url, hasEtcdCaKey: handsOutCa, createJoinToken } = server
  if (k0s !== undefined) return 'Next, let controllers join as usual:\n\n  k0s token create --role controller'
  const isUsualDir = dataDir === (process.env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(process.env))
  const lockkeeper = commandName()
  const createToken = `${lockkeeper} token create${isUsualDir ? '' : ` --data-dir ${dataDir}`}`
  if (!handsOutCa) {
    return 'Next, create a join token. This server does not have the key of etcd\'s CA (see --pki-dir), ' +
      `so give each joiner its certificates with --cert-dir:\n\n  ${createToken}`
  }
  if (isLoopback(urlHost(url))) {
    return `Next, in another terminal, let another member in:\n\n  ${lockkeeper} join $(${createToken})`
  }
  const needs = `The hosts must reach each other at port 2380, and this one at port ${new URL(url).port || 443}.` +
    otherAddresses(flags, urlHost(url))
  // Not in the journal of a service, which others may read.
  const made = process.stdout.isTTY ? await createJoinToken() : undefined
  const step = made !== undefined && 'token' in made
    ? `within an hour, on each of the other hosts:\n\n  lockkeeper join ${made.token}`
    : `create a join token, and run \`lockkeeper join TOKEN\` on each of the other hosts:\n\n  ${createToken}`
  return `Next, ${step}\n\n${needs}`
}
