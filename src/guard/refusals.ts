/** Explains why a k0s controller does not run: a refusal of the start guard, or the removal of its member. */
import type { DataPaths } from '../k0s/launch.ts'
import { GUARD_DIR } from '../k0s/record.ts'
import { describeNewCluster, describeRejoin, REINSTALL, STOP_OTHERS } from '../k0s/remedies.ts'
import { QUORUM_RUNBOOK } from '../k0s/runbooks.ts'
import { K0S_SERVICE } from '../k0s/unit.ts'
import { quoteShellArg } from '../lib/sanitize.ts'
import { errorFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import type { DeficientToken, StartRefusal } from './rules.ts'

/** deploy/systemd/k0s-guard.conf recognizes a refusal by this prefix, and uses it for its own refusal too. */
const REFUSAL_PREFIX = 'refusing to start k0s: '

const DATA_MISSING = 'this controller belongs to a cluster, but has neither etcd data nor a join token. ' +
  'It would create a second cluster.'
const TOKEN_UNCHANGED = 'this controller has been an etcd member, but its data is missing. It is waiting for the ' +
  'data, because joining again with its old token would replace that member.'
const RECORD_MISSING =
  `this controller has no etcd data, and the record of its past in ${GUARD_DIR} is missing or damaged.`
const CHECK_LOCATION = 'If the data is on a disk that is not mounted, mount it. If you changed the location of the ' +
  'data, change it back.'
const IF_DATA_IS_LOST = 'If the data is lost, and another controller is serving, rejoin:'
const IF_QUORUM_IS_LOST = `If another controller has the data, but none is serving, see ${QUORUM_RUNBOOK}.`
const IF_CLUSTER_IS_LOST = 'If no controller has the data, and none has been restored or has started over'
const START_OVER = describeNewCluster(`${IF_CLUSTER_IS_LOST}, and you want a new, empty cluster`,
  `remove any token from k0s's unit, and run ${REINSTALL} and \`systemctl start ${K0S_SERVICE}\``)
const NEXT_START_SAYS_HOW = 'If the next start is refused too, it says how to continue.'
const MAKE_WRITABLE = 'Make that directory writable, and free up space on its disk. If k0s\'s unit sets ' +
  `ProtectSystem=, add ReadWritePaths=-${GUARD_DIR} under [Service] with \`systemctl edit ${K0S_SERVICE}\`.`
/** For the drop-in's own refusal, which is a single line. */
const REPAIR_GUARD = `Look for the error in \`journalctl -u ${K0S_SERVICE}\`. If the executable is damaged, run ` +
  '`lockkeeper install server --k0s` from a new copy, such as /opt/lockkeeper/lockkeeper on a k0sctl host.'

/**
 * Formats a refusal: one line for the cause, and one for each remedy, starting with the least drastic.
 * @param k0sDir k0s's data directory
 */
export function formatRefusal (refusal: StartRefusal, k0sDir: string): string {
  const [cause, ...remedies] = explainRefusal(refusal, k0sDir)
  return [REFUSAL_PREFIX + cause, ...remedies].join('\n')
}

type Explanation = readonly [cause: string, ...remedies: string[]]

const STORAGE_CHANGED: Explanation = [
  'this controller belongs to an etcd cluster, but is now configured for kine or an external etcd.',
  'Restore the previous spec.storage, and remove any --single flag.',
  `To give up the etcd cluster instead, choose one controller only, and ${STOP_OTHERS}. On the chosen one, run ` +
  `\`lockkeeper uninstall server\` and \`systemctl start ${K0S_SERVICE}\`. Keep the others stopped unless they ` +
  'share its new database, because each would serve a second cluster.'
]

/** Returns the cause of a refusal, followed by its remedies. */
export function explainRefusal (refusal: StartRefusal, k0sDir: string): Explanation {
  const rejoin = describeRejoin({ k0sDir, isRecordMissing: refusal.reason === 'RecordMissing' })
  const recover = [CHECK_LOCATION, `${IF_DATA_IS_LOST} ${rejoin}`, IF_QUORUM_IS_LOST, describeRestore(k0sDir)]
  switch (refusal.reason) {
    case 'DataMissing':
      return [DATA_MISSING, ...recover, START_OVER]
    case 'TokenUnchanged':
      return [TOKEN_UNCHANGED, ...recover]
    case 'RecordMissing':
      return [RECORD_MISSING, ...recover, START_OVER]
    case 'RecordUnwritable':
      return [`cannot record this start in ${GUARD_DIR}: ${refusal.message}.`, MAKE_WRITABLE]
    case 'TokenUnusable':
      return [
        `this controller has no etcd data, and ${refusal.source} has no controller join token.`,
        CHECK_LOCATION,
        `To join, ${rejoin}`,
        IF_QUORUM_IS_LOST,
        describeRestore(k0sDir)
      ]
    case 'TokenNeeded':
      return [`no etcd data has been seen here, and ${describeToken(refusal.token)}.`, `To join, ${rejoin}`, START_OVER]
    case 'TokenIgnored':
      return [
        'this controller has no etcd data, and its k0s is too old to read K0S_TOKEN. It would create a second cluster.',
        CHECK_LOCATION,
        `To join, ${rejoin}`
      ]
    case 'WalAlone':
      return [
        `etcd has a WAL in ${refusal.path}, but its database or the certificates in ${k0sDir}/pki are missing.`,
        CHECK_LOCATION,
        'If only the certificates are lost, copy that directory from a backup or from another controller.',
        `Otherwise, as after \`k0s reset\`, move the files in ${refusal.path} to a safe place. ${NEXT_START_SAYS_HOW}`
      ]
    case 'WalMissing':
      return [
        `etcd would find no WAL, but the database in ${refusal.path} may be the last copy of the cluster's data.`,
        'If the WAL is on a disk that is not mounted, mount it. If you changed etcd\'s data-dir or wal-dir, change ' +
        'it back, or move the data there and run `chown -R etcd` on it. Do so after `k0s restore` too, which ' +
        'ignores both settings.',
        `Otherwise, move ${refusal.path} to a safe place. ${NEXT_START_SAYS_HOW}`
      ]
    case 'WalElsewhere':
      return [
        `etcd would start without its data, because k0s is no longer configured to use ${refusal.path}.`,
        'Restore the previous --data-dir, --config and spec.storage of k0s, or move the data to the new location.',
        `To give up that data, move ${refusal.path} to a safe place. ${NEXT_START_SAYS_HOW}`
      ]
    case 'StorageChanged':
      return STORAGE_CHANGED
    case 'DataUnknown':
      return ['cannot tell whether this controller has its etcd data.', refusal.message]
  }
}

function describeToken (token: DeficientToken): string {
  switch (token.kind) {
    case 'none':
      return 'this joiner has no token. It would create a second cluster'
    case 'unusable':
      return `${token.source} has no controller join token`
    case 'ignored':
      return 'this k0s is too old to read K0S_TOKEN. It would create a second cluster'
  }
}

function describeRestore (k0sDir: string): string {
  return describeNewCluster(`${IF_CLUSTER_IS_LOST}, and you have a backup`,
    `run \`systemctl stop ${K0S_SERVICE}\`, move any files out of ${k0sDir}/etcd, and run ` +
    `\`k0s restore --data-dir ${quoteShellArg(k0sDir)} FILE\` and \`systemctl start ${K0S_SERVICE}\``)
}

/**
 * Returns the finding for a controller whose member was removed. Its etcd can never start on that data again.
 * @param memberId in hexadecimal
 */
export function removalFinding (memberId: string, paths: DataPaths): Finding {
  const remediation = [
    `To rejoin, ${describeRejoin(paths)}`,
    'To retire this controller instead, stop k0s, and run `lockkeeper uninstall server` and `k0s reset`.'
  ]
  const message = `The etcd member of this controller (${memberId}) has left its cluster or was removed from it, so ` +
    'k0s cannot start.'
  return errorFinding('MemberRemoved', message, remediation.join(' '))
}

/** Returns a finding if the error with which k0s's unit failed is a refusal of the start guard. */
export function diagnoseRefusal (failureMessage: string): Finding | undefined {
  if (!failureMessage.startsWith(REFUSAL_PREFIX)) return undefined
  const [cause = '', ...remedies] = failureMessage.slice(REFUSAL_PREFIX.length).split('\n')
  const remediation = remedies.length > 0 ? remedies.join(' ') : REPAIR_GUARD
  return errorFinding('K0sStartRefused', `The start guard refused the last start of k0s: ${cause}`, remediation)
}
