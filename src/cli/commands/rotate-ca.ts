import { Command, Option } from 'commander'
import { dataDirOption } from '../../config/options.ts'
import { path } from '../../config/parse.ts'
import { ActionCommand } from '../command.ts'
import { addInstallerOptions } from '../installer.ts'
import { withOptions } from '../options.ts'
import type { AbandonFlags, FinishFlags, StartFlags } from '../rotation.ts'

/** The other `cert` commands need none of this code. */
const load = async (): Promise<typeof import('../rotation.ts')> => import('../rotation.ts')

/** Creates the `rotate-ca` subcommand and its steps. */
export function rotateCaCommand (): Command {
  return new Command('rotate-ca')
    .summary('replace the cluster\'s CAs without an outage, to lock out a removed host')
    .description('Replaces the CAs of a standalone cluster and their keys. Afterward, no certificate, token or ' +
      'member secret from before gives access. Joins wait until every member has finished.')
    .addHelpText('after', `
Example:
  lockkeeper cert rotate-ca start > rotation           # on one node
  lockkeeper cert rotate-ca start --token-file -       # on each other node, with that token
  lockkeeper cert issue NAME --out DIR                 # for each client
  lockkeeper cert rotate-ca finish                     # on every node; they take turns
`)
    .addCommand(startCommand())
    .addCommand(finishCommand())
    .addCommand(abandonCommand())
}

function startCommand (): Command {
  const command = new ActionCommand('start', { dropPrivileges: 'in-action' })
    .summary('give this node the new CAs, while it still trusts the old ones')
    .description('Without --token-file, creates the new CAs, and prints the token with which the other nodes get ' +
      'them. That needs every member to be up. Repeat it to print the token again. etcd keeps running.')
    .option('--token-file <file>', 'file containing the token from the first node, or - for stdin')
    .addOption(new Option('--pki-dir <dir>', 'on the first node, a directory with the new CAs and their keys')
      .argParser(path).conflicts('tokenFile'))
    .option('-y, --yes', 'on the first node, do not ask if the cluster has two voters')
  return withOptions(command, [dataDirOption()]).action(async (flags: StartFlags) => (await load()).start(flags))
}

function finishCommand (): Command {
  const command = new ActionCommand('finish', { dropPrivileges: 'in-action', redactsStdout: true })
    .summary('restart this node\'s member so that it trusts only the new CAs')
    .description('Refuses until every member has started. Members restart one at a time, so you can run this on all ' +
      'nodes at once. When the last has finished, all tokens are deleted. This cannot be undone.')
  addInstallerOptions(command, '10m', 'do not ask if clients lack a new certificate, or quorum depends on this member')
  return withOptions(command, [dataDirOption()]).action(async (flags: FinishFlags) => (await load()).finish(flags))
}

function abandonCommand (): Command {
  const command = new ActionCommand('abandon', { dropPrivileges: 'in-action' })
    .summary('return this node to the old CAs')
    .description('Run it on every node that has started. Refuses once a member has finished. A node that has ' +
      'abandoned the rotation can start again with the same token.')
    .option('-y, --yes', 'do not ask if clients trust only the new CA, or etcd does not respond')
  return withOptions(command, [dataDirOption()]).action(async (flags: AbandonFlags) => (await load()).abandon(flags))
}
