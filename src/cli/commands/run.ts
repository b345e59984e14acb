import type { Command } from 'commander'
import type { FastifyBaseLogger } from 'fastify'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { findExposedAddress } from '../../cluster/bootstrap/dev.ts'
import { DEV_LISTEN, runOptions } from '../../config/options.ts'
import type { RunFlags } from '../../config/options.ts'
import { EXIT, UsageError } from '../../lib/errors.ts'
import { formatLine } from '../../lib/message.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { MemberUsageError } from '../../member/errors.ts'
import { readTrustedMember, serverMemberDir } from '../../member/state/discovery.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { processPlatform } from '../../platforms/process/platform.ts'
import { checkListenAddress } from '../../server/address.ts'
import { ActionCommand } from '../command.ts'
import { setOptionIfUnset } from '../config-file.ts'
import { environment } from '../environment.ts'
import { parseOperands, readJoinToken } from '../operands.ts'
import { withOptions } from '../options.ts'
import { buildBanner } from '../output/banner.ts'
import { remediesFor } from '../platform.ts'
import { dropPrivilegesForServer } from '../server-owner.ts'

/** The banner should describe a working cluster, but a restarted member may be waiting for peers that are down. */
const LEADER_TIMEOUT_MS = 10_000

/** Creates the `run` command. */
export function runNodeCommand (): Command {
  const command = new ActionCommand('run', { dropPrivileges: dropPrivilegesForServer, checksVolume: true })
    .summary('run a whole node: an etcd member and the join API')
    .description('Runs a node of a standalone cluster without systemd. The first start needs a token to join a ' +
      'cluster, unless `lockkeeper init` has created one here; later starts need none. Runs etcd as a child process, ' +
      'serves the join API if the node has the CA keys, renews certificates and takes the scheduled backups. ' +
      'Creates a cluster only if it is elected with --bootstrap-expect, or on loopback with --dev.')
    .usage('[options] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper run
  lockkeeper run --token-file - --peer-url https://node-2.example.com:2380
  lockkeeper run --pki-dir pki --token-file token --bootstrap-expect 3
  lockkeeper run --dev
`)
  return withOptions(command, runOptions()).action(async () => {
    const { etcdFlags } = parseOperands(command, { hint: 'Use --token-file for the token' })
    // `init` may share the environment and the config file, and uses this option by itself.
    if (command.getOptionValueSource('peers') === 'cli' && command.opts<RunFlags>().bootstrapExpect === undefined) {
      throw new UsageError('--peers requires --bootstrap-expect')
    }
    if (command.opts<RunFlags>().dev === true) setOptionIfUnset(command, 'listen', DEV_LISTEN)
    const shutdown = new AbortController()
    onInterrupt(() => { shutdown.abort() })
    await runOnPlatform({ ...command.opts<RunFlags>(), etcdFlags }, shutdown.signal).catch((error: unknown) => {
      if (!shutdown.signal.aborted) throw error
    })
    // etcd has stopped. Calls that still wait for it, or for Kubernetes, must not delay the exit.
    if (shutdown.signal.aborted) process.exit(EXIT.success)
  })
}

async function runOnPlatform (flags: RunFlags, signal: AbortSignal): Promise<void> {
  // Import lazily, so that the help and usage errors appear without first loading Fastify.
  const { createLogger } = await import('../../lib/logger.ts')
  const logger = createLogger(flags.logLevel, flags.logFormat)
  onInterrupt(name => { logger.info({ event: 'stopping', signal: name }, 'shutting down') }, { once: true })
  const { bootstrapBlocker, runNode = runProcess } = environment
  if (flags.bootstrapExpect !== undefined) {
    const blocker = flags.dev === true ? '--dev creates its cluster by itself' : bootstrapBlocker?.summary
    if (blocker !== undefined) throw new UsageError(`cannot use --bootstrap-expect: ${blocker}`)
  }
  if (flags.dev === true) await prepareDevNode(flags, logger, signal)
  await runNode(flags, logger, signal)
}

async function runProcess (flags: RunFlags, logger: FastifyBaseLogger, signal: AbortSignal): Promise<void> {
  const { runNodeProcess } = await import('../../platforms/process/run.ts')
  // etcd's log is useful in a service's journal, but on a terminal it would bury the banner.
  const isInteractive = flags.dev === true || process.stderr.isTTY
  const etcdLogger = logger.child({ from: 'etcd' })
  await runNodeProcess({
    platform: processPlatform(serverMemberDir(flags.dataDir), 'run'),
    flags,
    logger,
    signal,
    token: async () => readNodeToken(flags, signal),
    prepare: async nodeSignal => awaitGroup(flags, logger, nodeSignal),
    moveAside: flags.moveAside,
    leaderTimeoutMs: LEADER_TIMEOUT_MS,
    onEtcdLine: isInteractive ? line => { etcdLogger.debug(line) } : undefined,
    onServerStarted: async server => { process.stdout.write(await buildBanner(server, flags, 'run')) }
  })
}

/** With --bootstrap-expect, waits until the cluster exists. Returns the token with which to join it, if any. */
async function awaitGroup (
  flags: RunFlags, logger: FastifyBaseLogger, signal: AbortSignal
): Promise<JoinToken | undefined> {
  const { bootstrapExpect: expect, dataDir, tokenFile } = flags
  if (expect === undefined) return undefined
  const { prepareGroupNode } = await import('../../cluster/bootstrap/init.ts')
  return prepareGroupNode({
    flags,
    expect,
    readToken: async () => readJoinToken(undefined, tokenFile, signal),
    remedies: processPlatform(serverMemberDir(dataDir), 'run').remedies,
    remediesFor,
    signal,
    onPreflight ({ name, peerUrl }) {
      logger.info({ event: 'election-entered', node: name, peerUrl }, 'taking part in the election of a founder')
    },
    onWait (reason, message) { logger.info({ event: 'election-waiting', reason }, formatLine(message)) }
  })
}

async function readNodeToken (flags: RunFlags, signal: AbortSignal): Promise<JoinToken> {
  const memberDir = serverMemberDir(flags.dataDir)
  if (hasToken(flags) || hasWal(memberDir.findEtcdDir())) return readJoinToken(undefined, flags.tokenFile, signal)
  throw new MemberUsageError('TokenMissing', `cannot run this node: ${memberDir.path} has no etcd data, and no token ` +
    'was given', {
    hint: 'To join a cluster, pass a token from `lockkeeper token create` on another node with `--token-file -`. ' +
      'Only for the first node of a new cluster, run `lockkeeper init` once, with the same --data-dir'
  })
}

function hasToken ({ tokenFile }: RunFlags): boolean {
  return (tokenFile ?? process.env['LOCKKEEPER_TOKEN']) !== undefined
}

/** Bootstraps a cluster on loopback, unless the node already has its member. */
async function prepareDevNode (flags: RunFlags, logger: FastifyBaseLogger, signal: AbortSignal): Promise<void> {
  const blocker = await findDevBlocker(flags)
  if (blocker !== undefined) throw new UsageError(`cannot use --dev: ${blocker}`)
  // Without --dev, the server would keep retrying while the member runs.
  await checkListenAddress(flags)
  const { initNode } = await import('../../cluster/bootstrap/init.ts')
  await initNode({
    flags,
    remedies: processPlatform(serverMemberDir(flags.dataDir), 'run').remedies,
    remediesFor,
    signal,
    onPreflight ({ name, peerUrl }) {
      logger.info({ event: 'bootstrapping', node: name, peerUrl }, 'preparing to bootstrap a cluster')
    }
  })
}

async function findDevBlocker (flags: RunFlags): Promise<string | undefined> {
  if (environment.bootstrapBlocker !== undefined) return environment.bootstrapBlocker.summary
  if (hasToken(flags)) return 'it creates a cluster, and a token joins one. Omit --dev, or the token (LOCKKEEPER_TOKEN)'
  if (process.env['LOCKKEEPER_ETCD_ENDPOINTS'] !== undefined) {
    return 'it runs its own etcd, but LOCKKEEPER_ETCD_ENDPOINTS is set. To serve that cluster, run `lockkeeper serve`'
  }
  const { listen, peerUrl, etcdFlags } = flags
  const member = await readTrustedMember(serverMemberDir(flags.dataDir))
  const exposed = findExposedAddress({ listenHost: listen.host, peerUrl, memberPeerUrl: member?.peerUrl, etcdFlags })
  if (exposed === undefined) return undefined
  return `it is limited to loopback addresses such as 127.0.0.1, but ${exposed}. For a node that other hosts can ` +
    'reach, omit --dev, and run `lockkeeper init` first if there is no cluster yet'
}
