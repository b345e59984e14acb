/** Explains why a k0s controller does not run: a refusal of the start guard, or the removal of its member. */
import { join } from 'node:path'
import type { DataPaths } from '../k0s/launch.ts'
import type { JoinTokenState } from '../k0s/record-rules.ts'
import { GUARD_DIR } from '../k0s/record.ts'
import { K0S_SERVICE } from '../k0s/unit.ts'
import { quoteShellArg } from '../lib/sanitize.ts'
import { errorFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import type { StartRefusal } from './rules.ts'

/** deploy/systemd/k0s-guard.conf recognizes a refusal by this prefix, and uses it for its own refusal too. */
const REFUSAL_PREFIX = 'refusing to start k0s: '

const DATA_MISSING = 'this controller belongs to a cluster, but has neither etcd data nor a join token. ' +
  'It would create a second cluster.'
const TOKEN_UNCHANGED = 'this controller has been an etcd member, but its data is missing. It is waiting for the ' +
  'data, because joining again with its old token would replace that member.'
const CHECK_LOCATION = 'If the data is on a disk that is not mounted, mount it. If you changed the location of the ' +
  'data, change it back.'
const IF_DATA_IS_LOST = 'If the data is lost, rejoin:'
const CREATE_TOKEN = 'run `k0s token create --role controller` on a healthy controller'
const USE_TOKEN_FILE = 'Add --token-file=/etc/k0s/token to ExecStart= with ' +
  `\`systemctl edit --full ${K0S_SERVICE}\`.`
const START_OVER = 'To create a new, empty cluster instead, run `lockkeeper uninstall server`, then ' +
  `\`systemctl start ${K0S_SERVICE}\`.`
const NEXT_START_SAYS_HOW = 'This controller can then rejoin or be restored, and its next start says how.'
const MAKE_WRITABLE = 'Make that directory writable, and free up space on its disk. If k0s\'s unit sets ' +
  `ProtectSystem=, add ReadWritePaths=-${GUARD_DIR} under [Service] with \`systemctl edit ${K0S_SERVICE}\`.`
/** For the drop-in's own refusal, which is a single line. */
const REPAIR_GUARD = `Look for the error in \`journalctl -u ${K0S_SERVICE}\`. If the executable is damaged, run ` +
  '`lockkeeper install server --k0s` from a new copy.'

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
  'If the change is intended, run `lockkeeper uninstall server`.'
]
const RECORD_MISSING: Explanation = [
  `this controller has no etcd data, and the record of its past in ${GUARD_DIR} is missing or damaged.`,
  CHECK_LOCATION,
  'Otherwise, run `lockkeeper uninstall server`, and `lockkeeper install server --k0s` from your copy of the ' +
  `executable, which records a new controller. After \`systemctl start ${K0S_SERVICE}\`, k0s joins if it has a ` +
  'token, and creates a new cluster if it has none.'
]

/** Returns the cause of a refusal, followed by its remedies. */
export function explainRefusal (refusal: StartRefusal, k0sDir: string): Explanation {
  const restore = describeRestore(k0sDir)
  switch (refusal.reason) {
    case 'DataMissing':
      return [DATA_MISSING, CHECK_LOCATION, `${IF_DATA_IS_LOST} ${describeNewToken(undefined)}`, restore, START_OVER]
    case 'TokenUnchanged':
      return [TOKEN_UNCHANGED, CHECK_LOCATION, `${IF_DATA_IS_LOST} ${describeNewToken(refusal.source)}`, restore]
    case 'RecordMissing':
      return RECORD_MISSING
    case 'RecordUnwritable':
      return [`cannot record this start in ${GUARD_DIR}: ${refusal.message}.`, MAKE_WRITABLE]
    case 'TokenUnusable':
      return [
        `this controller has no etcd data, and ${refusal.source} has no controller join token.`,
        CHECK_LOCATION,
        `To join, ${describeNewToken(refusal.source)}`,
        restore
      ]
    case 'TokenIgnored':
      return [
        'this controller has no etcd data, and its k0s is too old to read K0S_TOKEN. It would create a second cluster.',
        CHECK_LOCATION,
        `To join, remove that variable, and ${describeNewToken(undefined)}`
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
        `To start without that data, move ${refusal.path} to a safe place.`
      ]
    case 'StorageChanged':
      return STORAGE_CHANGED
    case 'DataUnknown':
      return ['cannot tell whether this controller has its etcd data.', refusal.message]
  }
}

function describeRestore (k0sDir: string): string {
  return `If no controller has the data, run \`systemctl stop ${K0S_SERVICE}\`, move any files out of ` +
    `${k0sDir}/etcd, and run \`k0s restore --data-dir ${quoteShellArg(k0sDir)} FILE\` and ` +
    `\`systemctl start ${K0S_SERVICE}\`.`
}

/** @param source where k0s takes its token from, if it has one */
function describeNewToken (source: string | undefined): string {
  if (source !== undefined) return `${CREATE_TOKEN}, and put the output in ${source}.`
  return `${CREATE_TOKEN}. Here, run \`mkdir -p /etc/k0s\`, and save the output as /etc/k0s/token. ${USE_TOKEN_FILE}`
}

/**
 * Returns the finding for a controller whose member was removed. Its etcd can never start on that data again.
 * @param memberId in hexadecimal
 */
export function removalFinding (memberId: string, { etcdDir, walDir }: DataPaths, token: JoinTokenState): Finding {
  const memberDir = join(etcdDir, 'member')
  const move = `mv ${quoteShellArg(memberDir)} ${quoteShellArg(`${memberDir}.removed-${memberId}`)}`
  const hasSeparateWal = walDir !== join(memberDir, 'wal')
  const remediation = [
    `To rejoin, run \`systemctl stop ${K0S_SERVICE}\` and \`${move}\`.`,
    ...hasSeparateWal ? [`Move the files out of ${walDir} too.`] : [],
    `Then ${describeNewToken('source' in token ? token.source : undefined)}`,
    `Finally, run \`systemctl start ${K0S_SERVICE}\`.`,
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
