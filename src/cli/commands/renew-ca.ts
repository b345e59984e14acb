import type { Command } from 'commander'
import { tryCasOnMember } from '../../cluster/bootstrap/trial.ts'
import { memberOptions } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { path } from '../../config/parse.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { describeCaExpiry, readMemberCas, renewCas, syncCas } from '../../member/certificates/authorities.ts'
import { renewCertificate } from '../../member/certificates/renewal.ts'
import { recordMemberEvent, withMemberEtcd } from '../../member/etcd/access.ts'
import { assessAddresses } from '../../member/identity/address-probe.ts'
import type { Platform } from '../../member/platform.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { requestSync } from '../../member/sync/schedule.ts'
import { trustedCaFile } from '../../pki/trust/layout.ts'
import { readOfferedCas } from '../../pki/trust/pki-dir.ts'
import { isRenewalOverdue, readValidity } from '../../pki/validity.ts'
import { ActionCommand } from '../command.ts'
import { selectMemberDir } from '../member-dir.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { printResult } from '../output/result.ts'
import { choosePlatform } from '../platform.ts'

interface RenewFlags extends Pick<JoinFlags, 'name' | 'dataDir'>, JsonFlag {
  readonly pkiDir?: string
}

/** Creates the `renew-ca` subcommand. */
export function renewCaCommand (): Command {
  const command = new ActionCommand('renew-ca', { dropPrivileges: 'in-action' })
    .summary('extend the lifetime of the cluster\'s CAs')
    .description('Renews the CAs that Lockkeeper created for ten years, or installs renewed ones from --pki-dir. ' +
      'They keep their key and subject, so all certificates stay valid. Run it on one node; the others get the CAs ' +
      'with their next sync. It restarts nothing, and prints what must restart.')
    .option('--pki-dir <dir>', 'directory with the renewed ca.crt, or etcd/ca.crt; the keys are not needed', path)
    .addOption(jsonOption())
  return withOptions(command, memberOptions()).action(async (flags: RenewFlags) => {
    // Read --pki-dir before dropping privileges, because the member's user may have no access to it.
    const offered = flags.pkiDir === undefined ? undefined : await readOfferedCas(flags.pkiDir)
    const platform = choosePlatform(await selectMemberDir(flags))
    const { memberDir } = platform
    const member = await requireStandaloneMember(memberDir)
    await renewCas(memberDir, offered, async ca => tryCasOnMember(memberDir, [ca]))
    // etcd rejects an expired certificate, so this comes before anything is published.
    await renewCertificate(platform, member, 'periodic', assessAddresses)
    await requestSync(memberDir)

    const cas = await readMemberCas(memberDir)
    const nowMs = Date.now()
    const expiring = cas.find(({ cert }) => isRenewalOverdue(readValidity(cert), nowMs))
    if (expiring !== undefined) {
      throw new LockkeeperError(`the ${describeCaExpiry(expiring, nowMs)}, and --pki-dir has no later version of it`)
    }
    await publish(memberDir, member)
    await recordMemberEvent(member, 'ca-renew')
    const expiries = cas.map(({ name, cert }) => {
      return { name, expiresAt: new Date(readValidity(cert).notAfterMs).toISOString() }
    })
    const summary = cas.map(ca => sanitize(`The ${describeCaExpiry(ca, nowMs)}.`)).join('\n')
    printResult({ cas: expiries }, flags, () => `${summary}\n\n${formatNextSteps(platform)}`)
  })
}

async function requireStandaloneMember (memberDir: MemberDir): Promise<ActiveMember> {
  const member = await readMemberFile(memberDir)
  if (isActive(member) && member.standalone === true) return member
  throw new UsageError('cannot renew the CA: run this command on a node of a standalone cluster',
    { code: 'NotStandalone', hint: 'If another tool runs etcd, renew the CA with that tool' })
}

async function publish (memberDir: MemberDir, member: ActiveMember): Promise<void> {
  const result = await withMemberEtcd(member, async ({ store }) => syncCas(memberDir, store))
  if (result.ok && result.value) return
  const cause = result.ok ? 'this node lacks the CA keys, or another wrote at the same time' : result.failure.message
  throw new LockkeeperError(`this node has the renewed CAs, but cannot pass them on through etcd: ${cause}`, {
    code: 'CaNotPublished',
    hint: 'Run this command on every other node too. If a CA has expired, then restart all nodes, as in "A CA is ' +
      'about to expire" in docs/runbooks.md'
  })
}

function formatNextSteps ({ memberDir, remedies }: Platform): string {
  return `Before the old versions expire:
  1. Wait five minutes for the other nodes to get them, or run \`lockkeeper member sync\` on each.
  2. etcd and the servers load a CA only when they start, so ${remedies.restartMembers}.
  3. Give every client ${trustedCaFile(memberDir)}, and a new certificate from \`lockkeeper cert issue\`.
  4. Replace the join tokens that you still need, because they contain the cluster CA.
\`lockkeeper doctor\` names the members that have not restarted yet.`
}
