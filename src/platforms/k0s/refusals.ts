/**
 * Explains why a k0s controller does not run: a refusal of the start guard, or the removal of its member.
 *
 * An operator may follow a hint on every controller in turn. So only the runbook has steps that create a cluster.
 */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { Message } from '../../lib/message.ts'
import { GUARD_DIR } from '../../server/k0s/record.ts'
import { REJOIN_RUNBOOK } from '../../server/k0s/runbooks.ts'
import { K0S_SERVICE } from '../../server/k0s/unit.ts'
import type { DeficientToken, StartRefusal } from './rules.ts'

/** deploy/systemd/k0s-guard.conf recognizes a refusal by this prefix, and uses it for its own refusal too. */
const REFUSAL_PREFIX = 'refusing to start k0s: '
export const GUARD_RUNBOOK = '"If the guard refuses" in docs/k0s-runbooks.md'

const MOUNT_DISK = 'If the data is on a disk that is not mounted, mount it'
/** For the drop-in's own refusal, which is a single line. */
const REPAIR_GUARD = `Look for the error in \`journalctl -u ${K0S_SERVICE}\`. If the executable is damaged, run ` +
  '`lockkeeper install server --k0s` from a new copy, such as /opt/lockkeeper/lockkeeper on a k0sctl host.'

/** Formats a refusal for the journal: one line for the cause, and one for the remedy. */
export function formatRefusal (refusal: StartRefusal, k0sDir: string): string {
  const { summary, hint } = explainRefusal(refusal, k0sDir)
  return `${REFUSAL_PREFIX}${summary}.\n${hint}. See ${GUARD_RUNBOOK}.`
}

/**
 * Returns the cause of a refusal, and its least drastic remedy.
 * @param k0sDir k0s's data directory
 */
export function explainRefusal (refusal: StartRefusal, k0sDir: string): Message & { readonly hint: string } {
  const explain = (summary: string, hint = MOUNT_DISK) => ({ summary, hint })
  switch (refusal.reason) {
    case 'DataMissing':
      return explain('this controller belongs to a cluster, but has neither etcd data nor a join token. It would ' +
        'create a second cluster')
    case 'TokenUnchanged':
      return explain('this controller has been an etcd member, but its data is missing. Joining again with its old ' +
        'token would replace that member')
    case 'RecordMissing':
      return explain(`this controller has no etcd data, and the record of its past in ${GUARD_DIR} is missing or ` +
        'damaged')
    case 'RecordUnwritable':
      return explain(`cannot record this start in ${GUARD_DIR}: ${refusal.message}`, 'Make that directory writable. ' +
        `If k0s's unit sets ProtectSystem=, add ReadWritePaths=-${GUARD_DIR} under [Service]`)
    case 'TokenUnusable':
      return explain(`this controller has no etcd data, and ${refusal.source} has no controller join token`)
    case 'TokenNeeded':
      return explain(`no etcd data has been seen here, and ${describeToken(refusal.token)}`,
        `To join, follow ${REJOIN_RUNBOOK}`)
    case 'TokenIgnored':
      return explain(`this controller has no etcd data, and ${describeToken({ kind: 'ignored' })}`)
    case 'WalAlone':
      return explain(`etcd has a WAL in ${refusal.path}, but its database or the certificates in ${k0sDir}/pki are ` +
        'missing')
    case 'WalMissing':
      return explain(`etcd would find no WAL, but the database in ${refusal.path} may be the last copy of the ` +
        'cluster\'s data', 'If the WAL is on a disk that is not mounted, mount it')
    case 'WalElsewhere':
      return explain(`etcd would start without its data, because k0s is no longer configured to use ${refusal.path}`,
        'Restore the previous --data-dir, --config and spec.storage of k0s, or move the data to the new location')
    case 'StorageChanged':
      return explain('this controller belongs to an etcd cluster, but is now configured for kine or an external etcd',
        'Restore the previous spec.storage, and remove any --single flag')
    case 'DataUnknown':
      return explain('cannot tell whether this controller has its etcd data', refusal.message.replace(/\.$/, ''))
  }
}

function describeToken (token: DeficientToken): string {
  switch (token.kind) {
    case 'none':
      return 'this joiner has no token. It would create a second cluster'
    case 'unusable':
      return `${token.source} has no controller join token`
    case 'ignored':
      return 'its k0s is too old to read K0S_TOKEN. It would create a second cluster'
  }
}

/**
 * Returns the finding for a controller whose member was removed. Its etcd can never start on that data again.
 * @param memberId in hexadecimal
 */
export function removalFinding (memberId: string): Finding {
  const message = `The etcd member of this controller (${memberId}) has left its cluster or was removed from it, so ` +
    'k0s cannot start.'
  return createFinding('MemberRemoved', message, `Follow ${REJOIN_RUNBOOK}.`)
}

/** Returns a finding if the error with which k0s's unit failed is a refusal of the start guard. */
export function diagnoseRefusal (failureMessage: string): Finding | undefined {
  if (!failureMessage.startsWith(REFUSAL_PREFIX)) return undefined
  const [cause = '', ...remedies] = failureMessage.slice(REFUSAL_PREFIX.length).split('\n')
  const remediation = remedies.length > 0 ? remedies.join(' ') : REPAIR_GUARD
  return createFinding('K0sStartRefused', `The start guard refused the last start of k0s: ${cause}`, remediation)
}
