import { Option } from 'commander'
import type { Command } from 'commander'
import { parseTokenId } from '../../api/tokens/token.ts'
import { MAX_KEPT_TOKENS } from '../../cluster/restore/kept-tokens.ts'
import { planRestore } from '../../cluster/restore/plan.ts'
import type { RestoreRequest } from '../../cluster/restore/request.ts'
import { joinOptions } from '../../config/options.ts'
import { anyText, hexClusterId, listOf, minorVersion, path } from '../../config/parse.ts'
import { UsageError } from '../../lib/errors.ts'
import { ActionCommand } from '../command.ts'
import { canPrompt } from '../confirm.ts'
import { addInstallerOptions, runInstaller } from '../installer.ts'
import type { InstallerFlags } from '../installer.ts'
import { parseOperands } from '../operands.ts'
import { restoreController } from '../restore-k0s.ts'
import { chooseRestoreTarget, findK0sTarget, parseRunOptions } from '../restore-target.ts'
import type { TargetFlags } from '../restore-target.ts'
import { addServiceOptions } from '../service-options.ts'

interface RestoreFlags extends InstallerFlags, TargetFlags {
  readonly fromLocalData?: true
  readonly newCa?: true
  readonly keepCa?: true
  readonly pkiDir?: string
  readonly keepToken?: readonly string[]
  readonly fence: boolean
  readonly assumeLost?: true
  readonly force?: true
  readonly replaceCluster?: readonly string[]
}

/** A survey finds at most 8 clusters under the backup's CA, and as many under this host's. */
const MAX_NAMED_CLUSTERS = 16

const HELP = `
Where the member goes:
  In a pod of the Helm chart                  that pod
  If --data-dir has a node of \`run\`           that node, whether or not it is running
  On a k0s controller                         k0s, only with --from-local-data
  As root on a host with systemd              the services, which are installed if necessary
  Otherwise, or with --no-systemd             --data-dir, for \`lockkeeper run\`

The environment and the --config file of \`lockkeeper run\` also work here.

Examples:
  lockkeeper restore backup.tar.gz
  lockkeeper restore --from-local-data
  lockkeeper restore --from-local-data --keep-token abc123
  lockkeeper restore --no-systemd --data-dir /srv/lockkeeper backup.tar.gz
  lockkeeper restore --pki-dir /etc/kubernetes/pki snapshot.db
  age --decrypt --identity key backup.age | lockkeeper restore --yes --assume-lost -
  lockkeeper restore --no-fence --yes backup.tar.gz
  kubectl exec --stdin etcd-0 -- lockkeeper restore --yes - < backup.tar.gz
`

/**
 * Creates the `lockkeeper restore` command.
 * @param loadProgram returns the program with all its commands, whose options a config file may have
 */
export function restoreCommand (loadProgram: () => Promise<Command>): Command {
  const command = describeCommand()
  const identityOptions = joinOptions().filter(option => ['name', 'peer-url'].includes(option.name()))
  const getServiceOptions = addServiceOptions(command, identityOptions)
  addInstallerOptions(command, '1h', 'do not ask for confirmation; this does not imply --assume-lost')

  return command.action(async (_file: unknown, flags: RestoreFlags) => {
    const run = await parseRunOptions(command, loadProgram)
    const { fromLocalData = false, newCa = false, keepCa = false, pkiDir, fence, force: isForced = false } = flags
    const { argument: file, etcdFlags } = parseOperands(command)
    const hasBackup = file !== undefined
    if (hasBackup === fromLocalData) throw new UsageError('specify either a backup or --from-local-data')
    const onSilence = chooseOnSilence(flags)
    const k0sUnit = fromLocalData ? await findK0sTarget(flags, run) : undefined
    if (k0sUnit !== undefined) return restoreController(command, k0sUnit, onSilence)
    const keptTokenIds = parseKeptTokens(flags.keepToken ?? [])
    const namedIds = listNamedIds(flags)
    const { scope, openHost, openedFile } =
      await chooseRestoreTarget({ flags, etcdFlags, file, getServiceOptions, run })
    const isDrill = !fence
    const request = { file, openedFile, newCa, keepCa, pkiDir, keptTokenIds, isDrill, isForced, namedIds, onSilence }
    await runInstaller(flags, async context => planRestore({ ...request, host: await openHost() }, context), scope)
  })
}

function describeCommand (): Command {
  return new ActionCommand('restore', {
    dropPrivileges: 'in-action', redactsStdout: true, resolvesOptions: true, checksVolume: true
  })
    .summary('start a new one-member cluster from a backup or a survivor, and fence the old one')
    .description('Restores a standalone cluster on this host, which may be a former node or a new machine. The ' +
      'members of the old cluster are fenced: they stop, and say how they can rejoin. Prints a plan and asks first. ' +
      'Existing data is renamed, not deleted. If the command is interrupted, run it again. On a k0s controller, ' +
      '--from-local-data makes that controller the only member, and fences nothing. For a backup of k0s, use ' +
      '`k0s restore` instead, on one controller only.')
    .usage('[options] [file] [-- etcd flags]')
    .argument('[file]', 'a file from `lockkeeper backup` or `etcdctl snapshot save`, a copy of etcd\'s db file, ' +
    'or - for stdin')
    .allowExcessArguments()
    .option('--from-local-data', 'use the data of the member on this host, after quorum is permanently lost; in a ' +
    'pod, also a copied volume, or the data of another etcd chart')
    .option('--new-ca', 'replace the CAs, which locks out all existing members and clients')
    .addOption(new Option('--pki-dir <dir>', 'use the CAs in this directory, for a snapshot that includes none')
      .argParser(path).conflicts('newCa'))
    .addOption(new Option('--keep-ca', 'let a copy of another cluster keep that cluster\'s CAs, so that each ' +
    'accepts the other\'s clients').conflicts(['newCa', 'pkiDir']))
    .addOption(new Option('--keep-token <id>', 'keep this token, such as that of Prometheus or of an ' +
    `autoscaling group; can be repeated, for up to ${MAX_KEPT_TOKENS} tokens`)
      .argParser<string[] | undefined>((text, earlier) => [...earlier ?? [], ...listOf(anyText)(text)])
      .conflicts('newCa'))
    .addOption(new Option('--no-fence', 'restore drill: leave the original cluster running, and never contact it')
      .conflicts('fromLocalData'))
    .option('--assume-lost', 'declare that the members that do not respond are down, and will stay down')
    .option('--force', 'restore even if a safety check fails, and stop this host\'s cluster even if it is serving')
    .addOption(new Option('--replace-cluster <id>', 'with --force, also stop this cluster, of which this host is not ' +
    `a member; can be repeated, for up to ${MAX_NAMED_CLUSTERS} clusters`)
      .argParser<string[] | undefined>((text, earlier) => [...earlier ?? [], ...listOf(hexClusterId)(text)])
      .conflicts('fence'))
    .option('--no-systemd', 'restore for `lockkeeper run`, even as root on a host with systemd')
    .option('--data-dir <dir>', 'the directory of `run`; for the services, store the data in this directory, and ' +
    'make /var/lib/etcd a symlink to it', path)
    .option('--bin-dir <dir>', 'for the services, the directory for programs, as in `lockkeeper install`', path)
    .option('--config <file>', 'the config file of `run`')
    .option('--listen <host:port>', 'the address on which `run` serves the HTTPS API')
    .option('--etcd-version <minor>', 'for the services, run the data on this minor version of etcd, such as 3.6',
      minorVersion)
    .addHelpText('after', HELP)
}

/** Returns the distinct IDs in order. An option's parser would echo an invalid value, which may be a secret. */
export function parseKeptTokens (values: readonly string[]): string[] {
  const ids = new Set(values.map(value => {
    const id = parseTokenId(value)
    if (id !== undefined) return id
    throw new UsageError('invalid --keep-token: expected a token ID of 6 characters',
      { hint: 'See `lockkeeper token list`' })
  }))
  if (ids.size > MAX_KEPT_TOKENS) throw new UsageError(`too many tokens: --keep-token takes at most ${MAX_KEPT_TOKENS}`)
  return [...ids].sort()
}

/** Returns the distinct IDs of `--replace-cluster`. */
export function listNamedIds ({ replaceCluster, force }: Pick<RestoreFlags, 'replaceCluster' | 'force'>): string[] {
  const ids = new Set(replaceCluster)
  if (ids.size > 0 && force !== true) {
    throw new UsageError('--replace-cluster requires --force', { hint: 'To leave that cluster running, omit both' })
  }
  if (ids.size > MAX_NAMED_CLUSTERS) {
    throw new UsageError(`too many clusters: --replace-cluster takes at most ${MAX_NAMED_CLUSTERS}`)
  }
  return [...ids]
}

/** Returns how to treat members that do not respond. `--yes` does not declare them lost. */
export function chooseOnSilence (
  { assumeLost, yes }: Pick<RestoreFlags, 'assumeLost' | 'yes'>
): RestoreRequest['onSilence'] {
  if (assumeLost === true) return 'assume-lost'
  return yes !== true && canPrompt() ? 'prompt' : 'refuse'
}
