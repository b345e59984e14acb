/** Explains why `install server --k0s` has failed on a controller whose k0s would not come up. */
import { LOST_QUORUM_HINT } from '../k0s/runbooks.ts'
import { DISABLE_JOIN_API_FLAG, K0S_SERVICE } from '../k0s/unit.ts'
import { quoteShellArg } from '../lib/sanitize.ts'
import type { InstallRefusal } from './install-rules.ts'
import { explainRefusal } from './refusals.ts'
import type { StartRefusal } from './rules.ts'

export interface RefusedHost {
  /** k0s's data directory. */
  readonly k0sDir: string
  readonly hasUnit: boolean
  /** Those of the predicted start. */
  readonly storageFlags: readonly string[]
  /** The other controllers that were asked whether they are serving. */
  readonly askedUrls: readonly string[]
}

const DATA_MISSING = 'etcd\'s data is missing. Mount its disk. If it is lost, see docs/k0s-runbooks.md.'

/**
 * The cause and the first remedy. k0sctl shows only the first 97 characters of a hook's stderr, so each must be safe to
 * follow on every controller, without the lines after it.
 */
const SUMMARIES: Readonly<Record<InstallRefusal['reason'], string>> = {
  DataMissing: DATA_MISSING,
  TokenUnchanged: DATA_MISSING,
  TokenUnusable: DATA_MISSING,
  TokenNeeded: 'k0s has no usable join token.',
  TokenIgnored: 'etcd\'s data is missing. Mount its disk, or give k0s --token-file, not K0S_TOKEN.',
  RecordMissing: 'etcd\'s data and the start guard\'s record are missing. Mount the disk with the data.',
  RecordUnwritable: 'the start guard cannot write its record. Make /etc/lockkeeper/k0s writable for k0s.',
  WalAlone: 'etcd\'s wal-dir has data, but its database or k0s\'s CA is missing. Mount their disk.',
  WalMissing: 'etcd has a database, but no WAL. Mount its disk, or change data-dir or wal-dir back.',
  WalElsewhere: 'k0s is no longer configured to use etcd\'s data. Change data-dir or wal-dir back.',
  StorageChanged: 'k0s is no longer configured to run etcd. Revert spec.storage, and remove --single.',
  DataUnknown: 'cannot find etcd\'s data. Mount its disk, or correct k0s\'s configuration.',
  NoQuorum: 'no quorum. This may be the last copy. See "Quorum is lost" in docs/k0s-runbooks.md.',
  MemberRemoved: 'this controller\'s etcd member was removed. To rejoin, see docs/k0s-runbooks.md.'
}

const COMPARE_DATA = 'Before you give up the data on any controller, follow "Compare the data" in docs/k0s-runbooks.md.'
const UNIT_MISSING = 'k0s has no unit. Before any of these steps that needs one, create it again with the flags that ' +
  'it had, but do not start it.'
const CONSEQUENCE = 'If this install succeeded, k0sctl could run `k0s reset` here, and delete etcd\'s data and the ' +
  'CA keys. See "If k0sctl reports a controller that does not run" in docs/k0s-runbooks.md.'

/** Formats a refusal: a summary, the cause, and one line for each remedy, starting with the least drastic. */
export function formatInstallRefusal (refusal: InstallRefusal, host: RefusedHost): string {
  return [SUMMARIES[refusal.reason], ...explain(refusal, host), CONSEQUENCE].join('\n')
}

/** Formats the warning after an install that has succeeded, although the guard would refuse to start k0s as it is. */
export function formatStartWarning (refusal: StartRefusal, { k0sDir }: RefusedHost): string {
  const [cause] = explainRefusal(refusal, k0sDir)
  return `However, as k0s is set up now, the guard would refuse to start it: ${cause} See "If the guard refuses" in ` +
    'docs/k0s-runbooks.md.'
}

function explain (refusal: InstallRefusal, host: RefusedHost): string[] {
  if (refusal.reason === 'NoQuorum') {
    return [
      `Too few voters respond. No etcd of this cluster responds at ${refusal.absentUrls.join(', ')}.`,
      'If another controller is serving, first check that this host can reach those URLs. If the network is not the ' +
      `cause, that controller has a separate cluster, which may be empty or outdated. ${COMPARE_DATA}`,
      `If no controller is serving, run \`systemctl start ${K0S_SERVICE}\` on each, including this one. Where k0s's ` +
      'unit has been removed, first run `k0s install controller` with the flags that it had.',
      `${LOST_QUORUM_HINT}.`
    ]
  }
  if (refusal.reason === 'MemberRemoved') {
    return [
      `etcd can never start again as member ${refusal.memberId}.`,
      COMPARE_DATA,
      'To rejoin and keep the old data, see "Rejoin a controller" in docs/k0s-runbooks.md.',
      `To rejoin with k0sctl, provided that a controller with the right data is serving, ${describeReset(host)} ` +
      'Then apply.'
    ]
  }
  const [cause, ...remedies] = explainRefusal(refusal, host.k0sDir)
  const lines = [`The start guard would refuse to start k0s: ${cause}`]
  if (host.askedUrls.length > 0) {
    lines.push(`This install succeeds once a controller of this cluster is ready at ${host.askedUrls.join(' or ')}.`)
  }
  if (!host.hasUnit) lines.push(UNIT_MISSING)
  return [...lines, ...remedies, describeNewUnit(host)]
}

/** The data must come first, because the guard takes a new unit without any data for a reset. */
function describeNewUnit ({ storageFlags, hasUnit }: RefusedHost): string {
  const command = ['k0s', 'controller', ...storageFlags.map(quoteShellArg)].join(' ')
  return `This assumes that k0s starts as "${command}", as in its ${hasUnit ? 'current' : 'removed'} unit. Once ` +
    'the data is in place, you can also start it with other flags, or without k0sctl: run ' +
    `\`k0s install controller --force ${DISABLE_JOIN_API_FLAG}\` with all of its flags, and ` +
    `\`systemctl start ${K0S_SERVICE}\`.`
}

function describeReset ({ k0sDir, hasUnit }: RefusedHost): string {
  const stop = hasUnit ? `\`systemctl stop ${K0S_SERVICE}\` and ` : ''
  return `run ${stop}\`k0s reset --data-dir ${quoteShellArg(k0sDir)}\` here, which deletes this host's data and keys.`
}
