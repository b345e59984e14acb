/** The `lockkeeper member sync` command. */
import { Command } from 'commander'
import { configOption, memberOptions } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { CommandError } from '../errors.ts'

/** Creates the `sync` subcommand. */
export function syncCommand (): Command {
  const command = new Command('sync')
    .summary('renew the local member\'s certificate if it is due, and fetch the cluster settings')
    .description('Renews the local member\'s certificate if it is due, and updates its copy of the cluster settings ' +
      'and the server list. Never restarts etcd. lockkeeper-sync.service and `lockkeeper join` do this automatically.')
    .option('-q, --quiet', 'report only a failed renewal')
  for (const option of [configOption(), ...memberOptions()]) command.addOption(option)
  return command.action(async (flags: Pick<JoinFlags, 'name' | 'dataDir'> & { readonly quiet?: true }) => {
    const { syncMember } = await import('../../member/sync.ts')
    const { selectMemberDir } = await import('../member-dir.ts')
    const { node, etcdError, renewalError, certificate } = await syncMember(await selectMemberDir(flags))
    if (renewalError !== undefined) throw new CommandError(renewalError)
    if (flags.quiet === true) return
    const status = certificate === undefined
      ? 'is not managed by Lockkeeper'
      : `is valid until ${formatExpiry(new Date(certificate.notAfterMs).toISOString())}`
    process.stdout.write(`The certificate of ${sanitize(node)} ${status}.\n`)
    if (etcdError !== undefined) throw new CommandError(`cannot fetch the cluster settings: ${etcdError}`)
  })
}
