/** Explains why `install server --k0s` has failed on a controller whose k0s would not come up. */
import type { Message } from '../../lib/message.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import type { InstallRefusal } from './install-rules.ts'
import { explainRefusal, GUARD_RUNBOOK } from './refusals.ts'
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

const DATA_MISSING = 'etcd\'s data is missing. Mount its disk. If it is lost, see docs/k0s-runbooks.md'

/**
 * The cause and the first remedy. k0sctl shows only the first 97 characters of a hook's stderr, so each must be safe to
 * follow on every controller, without the lines after it.
 */
const SUMMARIES: Readonly<Record<InstallRefusal['reason'], string>> = {
  DataMissing: DATA_MISSING,
  TokenUnchanged: DATA_MISSING,
  TokenUnusable: DATA_MISSING,
  TokenNeeded: 'k0s has no usable join token',
  TokenIgnored: 'etcd\'s data is missing. Mount its disk, or give k0s --token-file, not K0S_TOKEN',
  RecordMissing: 'etcd\'s data and the start guard\'s record are missing. Mount the disk with the data',
  RecordUnwritable: 'the start guard cannot write its record. Make /etc/lockkeeper/k0s writable for k0s',
  WalAlone: 'etcd\'s wal-dir has data, but its database or k0s\'s CA is missing. Mount their disk',
  WalMissing: 'etcd has a database, but no WAL. Mount its disk, or change data-dir or wal-dir back',
  WalElsewhere: 'k0s is no longer configured to use etcd\'s data. Change data-dir or wal-dir back',
  StorageChanged: 'k0s is no longer configured to run etcd. Revert spec.storage, and remove --single',
  DataUnknown: 'cannot find etcd\'s data. Mount its disk, or correct k0s\'s configuration',
  NoQuorum: 'no quorum. This may be the last copy. See "Quorum is lost" in docs/k0s-runbooks.md',
  MemberRemoved: 'this controller\'s etcd member was removed. To rejoin, see docs/k0s-runbooks.md',
  OthersHaveData: 'stopped controllers have the cluster\'s data, and this one has none. Start them'
}

/** Explains a refusal. If the install succeeded, k0sctl could reset this host. */
export function explainInstallRefusal (refusal: InstallRefusal, host: RefusedHost): Message {
  const runbook = '"If k0sctl reports a controller that does not run" in docs/k0s-runbooks.md'
  const hint = chooseHint(refusal, host)
  return { summary: SUMMARIES[refusal.reason], evidence: listEvidence(refusal, host), hint, runbook }
}

function chooseHint ({ reason }: InstallRefusal, { askedUrls }: RefusedHost): string | undefined {
  if (reason === 'OthersHaveData') return undefined
  const hasData = reason === 'NoQuorum' || reason === 'MemberRemoved'
  if (hasData) return 'Before you give up any data, follow "Compare the data" in docs/k0s-runbooks.md'
  return askedUrls.length > 0 ? 'If one is serving at another IP address, add that to spec.api.sans' : undefined
}

/** Formats the warning after an install that has succeeded, although the guard would refuse to start k0s as it is. */
export function formatStartWarning (refusal: StartRefusal, { k0sDir }: RefusedHost): string {
  const { summary } = explainRefusal(refusal, k0sDir)
  return `However, as k0s is set up now, the guard would refuse to start it: ${summary}. See ${GUARD_RUNBOOK}.`
}

function listEvidence (refusal: InstallRefusal, { k0sDir, hasUnit, storageFlags, askedUrls }: RefusedHost): string[] {
  if (refusal.reason === 'NoQuorum') return [`No etcd of this cluster responds at ${refusal.absentUrls.join(', ')}`]
  if (refusal.reason === 'MemberRemoved') return [`etcd can never start again as member ${refusal.memberId}`]
  if (refusal.reason === 'OthersHaveData') {
    return [`This host could create a second cluster, because etcd data is reported at ${refusal.urls.join(', ')}`]
  }
  const command = ['k0s', 'controller', ...storageFlags.map(quoteShellArg)].join(' ')
  const start = `"${command}", as in its ${hasUnit ? 'current' : 'removed'} unit`
  const evidence = [`The start guard would refuse ${start}: ${explainRefusal(refusal, k0sDir).summary}`]
  if (askedUrls.length > 0) evidence.push(`No controller of this cluster is ready at ${askedUrls.join(' or ')}`)
  return evidence
}
