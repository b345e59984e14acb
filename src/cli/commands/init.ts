import type { Command } from 'commander'
import { splitSharedFlags } from '../../cluster/bootstrap/bootstrap.ts'
import { findNeighboringData } from '../../cluster/bootstrap/evidence.ts'
import { initNode } from '../../cluster/bootstrap/init.ts'
import { initOptions } from '../../config/options.ts'
import type { InitFlags } from '../../config/options.ts'
import * as durable from '../../lib/durable.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { commandName } from '../../lib/program.ts'
import { quoteShellArg, sanitize } from '../../lib/sanitize.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { describeOtherAddresses } from '../../member/etcd/own-addresses.ts'
import type { Remedies } from '../../member/remedies.ts'
import { serverMemberDir } from '../../member/state/discovery.ts'
import { readMemberFile } from '../../member/state/member-file.ts'
import { processPlatform } from '../../platforms/process/platform.ts'
import { ActionCommand } from '../command.ts'
import { environment } from '../environment.ts'
import { listTrailingArgs, parseOperands } from '../operands.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { printResult } from '../output/result.ts'
import { remediesFor } from '../platform.ts'
import { dropPrivilegesForServer } from '../server-owner.ts'

/** What `init --json` prints. */
export interface InitOutput {
  /** False if the node already had its member. */
  readonly created: boolean
  readonly clusterId: string | undefined
  readonly node: string
  readonly peerUrl: string
  readonly clientUrl: string
  readonly memberDir: string
  /** The command line that starts the node. */
  readonly runCommand: string
}

/** Creates the `init` command. */
export function initCommand (): Command {
  const command = new ActionCommand('init', { dropPrivileges: dropPrivilegesForServer })
    .summary('create a new cluster with this node as its first member, and exit')
    .description('Creates the CAs, the settings and the first member\'s data of a new cluster, and exits. ' +
      '`lockkeeper run` then starts the node. Changes nothing if this node already has its member. ' +
      'Run it once, on one node. Never put it in a command that is repeated, such as an entrypoint: ' +
      'after a lost disk, that would create a second cluster.')
    .usage('[options] [-- etcd flags]')
    .allowExcessArguments()
    .addHelpText('after', `
The environment and the --config file of \`lockkeeper run\` also work here.

Examples:
  lockkeeper init
  lockkeeper init --peer-url https://node-1.example.com:2380 --max-members 5 -- --quota-backend-bytes=8589934592
`)
  return withOptions(command, [jsonOption(), ...initOptions()]).action(async (flags: InitFlags & JsonFlag) => {
    const { etcdFlags } = parseOperands(command)
    const { bootstrapBlocker: blocker } = environment
    if (blocker !== undefined) throw new UsageError(`cannot run \`init\`: ${blocker.summary}`, { hint: blocker.hint })
    const { remedies } = processPlatform(serverMemberDir(flags.dataDir), 'run', listRunOptions(command))
    // After a power failure, `run` would take an empty file for the defaults, and not find the cluster.
    const { config } = command.opts<{ config?: string }>()
    if (config !== undefined) await durable.flush(config)
    const created = await init({ ...flags, etcdFlags }, remedies)
    const runCommand = formatRunCommand(command, splitSharedFlags(listTrailingArgs()).local)
    printResult({ created, ...await describeMember(flags), runCommand }, flags, formatText)
  })
}

/** Returns false if the node already had its member. */
async function init (flags: InitFlags, remedies: Remedies): Promise<boolean> {
  const report = (message: string): void => { process.stderr.write(`${sanitize(message)}\n`) }
  const interrupt = new AbortController()
  onInterrupt(() => { interrupt.abort() })
  const result = await initNode({
    flags,
    otherEvidence: await findNeighboringData(flags.dataDir),
    remedies,
    remediesFor,
    signal: interrupt.signal,
    onPreflight ({ peerUrl }) {
      const isDefault = (flags.peerUrl ?? flags.listen.host) === undefined
      const choice = isDefault ? describeOtherAddresses(peerUrl, remedies) : undefined
      if (choice !== undefined) report(choice)
      report(`checking that no existing cluster expects this host at ${peerUrl}…`)
    }
  }).catch((cause: unknown) => {
    if (!interrupt.signal.aborted) throw cause
    throw new LockkeeperError('interrupted before the cluster was created', { code: 'Interrupted', cause })
  })
  if (result.kind === 'kept') for (const warning of result.warnings) report(`warning: ${warning}`)
  return result.kind === 'created'
}

async function describeMember ({ dataDir }: InitFlags): Promise<Omit<InitOutput, 'created' | 'runCommand'>> {
  const memberDir = serverMemberDir(dataDir)
  const member = await readMemberFile(memberDir)
  if (member === undefined) throw new LockkeeperError(`the member in ${memberDir.path} was deleted while \`init\` ran`)
  const { clusterId, node, peerUrl, clientUrl } = member
  return { clusterId, node, peerUrl, clientUrl, memberDir: memberDir.path }
}

/** Returns the `lockkeeper run` command line for the node that `command` configures, quoted for a shell. */
export function formatRunCommand (command: Command, etcdFlags: readonly string[]): string {
  const trailingArgs = etcdFlags.length > 0 ? ['--', ...etcdFlags.map(quoteShellArg)] : []
  return [commandName(), 'run', ...listRunOptions(command), ...trailingArgs].join(' ')
}

/** Repeats the options that `run` needs too, quoted for a shell. The member's directory and etcd hold the others. */
export function listRunOptions (command: Command): string[] {
  const { config, dataDir, listen } = command.opts<InitFlags & { config?: string }>()
  const isGiven = (name: string): boolean => command.getOptionValueSource(name) === 'cli'
  const host = listen.host?.includes(':') === true ? `[${listen.host}]` : listen.host ?? ''
  return [
    ...isGiven('config') ? ['--config', config ?? ''] : [],
    ...isGiven('dataDir') ? ['--data-dir', dataDir] : [],
    ...isGiven('listen') ? ['--listen', `${host}:${listen.port}`] : []
  ].map(quoteShellArg)
}

function formatText ({ created, node, peerUrl, clientUrl, memberDir, runCommand }: InitOutput): string {
  const member = `${node} (${peerUrl}), in ${memberDir}`
  const outcome = created
    ? `Created a cluster. Its first member is ${member}.`
    : `Nothing was changed. This node already has the member ${member}.`
  return `${outcome}\nIts client URL is ${clientUrl}.\n\n` +
    `To start the node, now and after every restart, run:\n\n  ${runCommand}`
}
