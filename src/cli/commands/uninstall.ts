import { Command } from 'commander'
import {
  planK0sUninstall, planMemberUninstall, planNoUninstall, planPartialUninstall, planServerUninstall
} from '../../platforms/systemd/uninstall.ts'
import { isInstalled } from '../../platforms/systemd/units.ts'
import { ActionCommand } from '../command.ts'
import { addInstallerOptions, runInstaller } from '../installer.ts'
import type { InstallerFlags } from '../installer.ts'
import { hasAttachedServer, readServerFlags } from '../service-options.ts'

/** Creates the `lockkeeper uninstall` command and its subcommands. */
export function uninstallCommand (): Command {
  return new Command('uninstall')
    .summary('remove an installed systemd service')
    .addCommand(uninstallServerCommand())
    .addCommand(uninstallMemberCommand())
}

function uninstallServerCommand (): Command {
  return addInstallerOptions(new ActionCommand('server', { dropPrivileges: 'never', redactsStdout: true }), '5m')
    .summary('uninstall the join API')
    .description('Stops the server and removes its service. Data is not deleted. On a k0s controller, ' +
      'also removes the start guard and its record of the cluster, and restarts k0s with its built-in join API ' +
      'enabled. A k0s that has lost its etcd data is stopped instead.')
    .action(async (flags: InstallerFlags) => runInstaller(flags, async () => {
      if (!await isInstalled('server')) return planNoUninstall('server')
      return (await readServerFlags()).k0s ? planK0sUninstall() : planServerUninstall()
    }))
}

function uninstallMemberCommand (): Command {
  return addInstallerOptions(new ActionCommand('member', { dropPrivileges: 'never', redactsStdout: true }), '5m')
    .summary('remove the member from its cluster and uninstall it')
    .description('Removes the member from its cluster, provided that quorum is preserved, and then removes its ' +
      'services, including the join API beside it. Data is not deleted. A host that has left a standalone ' +
      'cluster erases its keys, unless they may be the last copy of the CA keys. ' +
      'To stop the member temporarily, use `systemctl stop etcd` instead.')
    .option('--force', 'uninstall the service without leaving the cluster, even if that costs its quorum')
    .action(async (flags: InstallerFlags & { readonly force?: true }) => runInstaller(flags, async () => {
      if (!await isInstalled('member')) return planPartialUninstall()
      const withServer = await isInstalled('server') && !await hasAttachedServer()
      return planMemberUninstall(flags.force === true, flags.timeout, withServer)
    }))
}
