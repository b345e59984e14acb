/** The `lockkeeper restore` command. */
import { Command, Option } from 'commander'
import type { ConfigValues } from '../../config/file.ts'
import { joinOptions } from '../../config/options.ts'
import { minorVersion, path } from '../../config/parse.ts'
import { readK0sUnit } from '../../k0s/unit.ts'
import { UsageError } from '../../lib/errors.ts'
import { openPodHost } from '../../member/kubernetes/restore.ts'
import { podVolumeDir } from '../../member/kubernetes/volume.ts'
import type { RestoreHost } from '../../member/restore/host.ts'
import { planRestore } from '../../member/restore/plan.ts'
import type { RestoreRequest } from '../../member/restore/request.ts'
import { notStandalone } from '../../member/restore/source.ts'
import { openSystemdHost } from '../../member/systemd/restore.ts'
import { mergeConfig, readServiceConfig } from '../../member/systemd/service-config.ts'
import { currentPod } from '../current-pod.ts'
import { addInstallerOptions, runInstaller } from '../installer.ts'
import type { InstallerFlags } from '../installer.ts'
import { addServiceOptions } from '../service-options.ts'
import { parseMemberConfig, readMemberServerOptions } from './install.ts'

interface RestoreFlags extends InstallerFlags {
  readonly fromLocalData?: true
  readonly newCa?: true
  readonly pkiDir?: string
  readonly fence: boolean
  readonly assumeLost?: true
  readonly force?: true
  readonly dataDir?: string
  readonly etcdVersion?: string
}

/** Creates the `lockkeeper restore` command. */
export function restoreCommand (): Command {
  const command = new Command('restore')
    .summary('start a new one-member cluster from a backup or a survivor, and fence the old one')
    .description('Restores a standalone cluster on this host, which may be a former node or a new machine, and ' +
      'installs its services. The members of the old cluster are fenced: they stop, and can rejoin ' +
      'with `lockkeeper install member --rejoin --token-file -`. Prints a plan and asks first. Existing data is ' +
      'renamed, not deleted. If the command is interrupted, run it again. On k0s, use `k0s restore` instead.')
    .argument('[file]', 'a file from `lockkeeper backup` or `etcdctl snapshot save`, a copy of etcd\'s db file, ' +
    'or - for stdin')
    .option('--from-local-data', 'use the data of the member on this host, after quorum is permanently lost; in a ' +
    'pod, also a copied volume, or the data of another etcd chart')
    .option('--new-ca', 'replace the CAs, which locks out all existing members and clients')
    .addOption(new Option('--pki-dir <dir>', 'use the CAs in this directory, for a snapshot that includes none')
      .argParser(path).conflicts('newCa'))
    .addOption(new Option('--no-fence', 'restore drill: leave the original cluster running, and never contact it')
      .conflicts('fromLocalData'))
    .option('--assume-lost', 'declare that the members that do not respond are down, and will stay down')
    .option('--force', 'restore even if a safety check fails, and stop the reachable members even if they are serving')
    .option('--data-dir <dir>', 'store the data in this directory, and make /var/lib/etcd a symlink to it', path)
    .option('--etcd-version <minor>', 'run the data on this minor version of etcd, such as 3.6', minorVersion)
    .addHelpText('after', `
Examples:
  lockkeeper restore backup.tar.gz
  lockkeeper restore --from-local-data
  lockkeeper restore --pki-dir /etc/kubernetes/pki snapshot.db
  age --decrypt --identity key backup.age | lockkeeper restore --yes --assume-lost -
  lockkeeper restore --no-fence --yes backup.tar.gz
  kubectl exec --stdin etcd-0 -- lockkeeper restore --yes - < backup.tar.gz
`)
  const getGivenOptions = addServiceOptions(command, joinOptions().filter(({ long }) =>
    long === '--name' || long === '--peer-url'))
  addInstallerOptions(command, '1h', 'do not ask for confirmation; this does not imply --assume-lost')
  const pod = currentPod
  return command.action(async (file: string | undefined, flags: RestoreFlags) => runInstaller(flags, async context => {
    const { fromLocalData = false, newCa = false, pkiDir, fence, force = false } = flags
    if ((file === undefined) !== fromLocalData) throw new UsageError('specify either a backup or --from-local-data')
    const host = pod === undefined ? await openInstalledHost(flags, getGivenOptions()) : openPodHost(pod)
    const onSilence = chooseOnSilence(flags)
    return planRestore({ file, newCa, pkiDir, isDrill: !fence, isForced: force, onSilence, host }, context)
  }, pod === undefined ? {} : { needsSystemd: false, lockDir: podVolumeDir() }))
}

/** Returns what the options say about silent members. `--yes` says nothing. */
export function chooseOnSilence (
  { assumeLost, force, yes }: Pick<RestoreFlags, 'assumeLost' | 'force' | 'yes'>
): RestoreRequest['onSilence'] {
  if (assumeLost === true || force === true) return 'assume-lost'
  return yes !== true && process.stdin.isTTY ? 'prompt' : 'refuse'
}

async function openInstalledHost ({ dataDir, etcdVersion }: RestoreFlags, given: ConfigValues): Promise<RestoreHost> {
  const server = await readMemberServerOptions()
  if (server === undefined || await readK0sUnit() !== undefined) throw notStandalone('this host is part of')
  // The restored member issues its own certificates.
  const config = mergeConfig(await readServiceConfig('member'), { ...given, 'cert-dir': undefined })
  const options = { ...await parseMemberConfig(config), dataDir, etcdVersion, server }
  return openSystemdHost({ ...options, token: undefined, init: undefined, rejoin: false, dryRun: false })
}
