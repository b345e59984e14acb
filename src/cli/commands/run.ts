/** The `lockkeeper run` command. */
import { Command } from 'commander'
import { runOptions } from '../../config/options.ts'
import type { RunFlags } from '../../config/options.ts'
import { EXIT, UsageError } from '../../lib/errors.ts'
import { onInterrupt } from '../../lib/signals.ts'
import type { NodeOptions } from '../../member/backend/node.ts'
import { findPod } from '../../member/kubernetes/pod.ts'
import { parseOperands, readToken } from '../operands.ts'
import { withOptions } from '../options.ts'

/** Creates the `run` command. */
export function runCommand (): Command {
  const command = new Command('run')
    .summary('run a whole node in the foreground: an etcd member and the join API')
    .description('Runs a node of a standalone cluster without systemd. The first start needs --init to bootstrap a ' +
      'cluster, or a token to join one; later starts need neither. Runs etcd as a child process, serves the join ' +
      'API if the token granted the CA keys, renews certificates and takes the scheduled backups.')
    .usage('[options] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
Examples:
  lockkeeper run --init
  lockkeeper run --token-file - --peer-url https://node-2.example.com:2380
  lockkeeper run
`)
  return withOptions(command, runOptions()).action(async (flags: Omit<RunFlags, 'etcdFlags'>) => {
    const { tokenArgument, etcdFlags } = parseOperands(command)
    if (tokenArgument !== undefined) throw new UsageError('`run` takes no arguments. Use --token-file for the token')
    const shutdown = new AbortController()
    onInterrupt(() => { shutdown.abort() })
    await run({ ...flags, etcdFlags }, shutdown.signal).catch((error: unknown) => {
      if (!shutdown.signal.aborted) throw error
    })
    // etcd has stopped. Calls that still wait for it, or for Kubernetes, must not delay the exit.
    if (shutdown.signal.aborted) process.exit(EXIT.success)
  })
}

async function run (flags: RunFlags, signal: AbortSignal): Promise<void> {
  // Import lazily, so that the help and usage errors appear without first loading Fastify.
  const { createLogger } = await import('../../lib/logger.ts')
  const logger = createLogger(flags.logLevel, flags.logFormat)
  const pod = findPod()
  if (pod !== undefined) return (await import('../../member/kubernetes/run.ts')).runPod({ pod, flags, logger, signal })

  const { runNode, bootstrapUnlessMember } = await import('../../member/backend/node.ts')
  if (flags.init === true) await bootstrapUnlessMember({ flags, logger, startupSignal: signal })
  const token: NodeOptions['token'] = async () => readToken(undefined, flags.tokenFile, signal)
  await runNode({ flags, logger, signal, token, moveAside: flags.moveAside })
}
