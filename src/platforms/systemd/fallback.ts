/** Detects that etcd runs with the last configuration that worked, because the joiner or the new settings failed. */
import { lstat } from 'node:fs/promises'
import { ERROR_PREFIX, ignoreNotFound, LockkeeperError } from '../../lib/errors.ts'
import { describeFallback } from '../../member/state/env-file.ts'
import { asMemberOwner, readMemberFile } from '../../member/state/member-file.ts'
import { findFailureMessage, readJournal, readLastFailure, readServiceState } from './systemctl.ts'
import { SERVICE_MEMBER_DIR, SERVICES } from './units.ts'

/** See ExecStartPre= in deploy/systemd/etcd.service. */
const ENV_FILE = '/run/etcd/etcd.env'
const FALLBACK_MESSAGE = 'starting etcd with the last configuration that worked'

/** Reports whether the current start of etcd.service has ignored the config file. */
export async function hasFallenBack (): Promise<boolean> {
  return (await lstat(ENV_FILE).catch(ignoreNotFound))?.isSymbolicLink() === true
}

/**
 * Checks that etcd was started with the cluster settings and the options in the config file.
 * @throws LockkeeperError with the code `ServiceFailed` and the cause
 */
export async function requireNoFallback (): Promise<void> {
  const { name } = SERVICES.member
  const member = await asMemberOwner(SERVICE_MEMBER_DIR, async () => readMemberFile(SERVICE_MEMBER_DIR))
  if (member?.failedFlags !== undefined) {
    const cause = (await readLastFailure(name))?.message ?? `see \`journalctl -u ${name}\``
    throw new LockkeeperError(`${describeFallback(member.failedFlags)}: ${cause}`, { code: 'ServiceFailed' })
  }
  if (!await hasFallenBack()) return
  const journal = await readJournal(name, (await readServiceState(name)).invocationId, 'all')
  const lines = journal.includes(FALLBACK_MESSAGE) ? journal.slice(0, journal.indexOf(FALLBACK_MESSAGE)) : journal
  const cause = lines.some(line => line.startsWith(ERROR_PREFIX))
    ? findFailureMessage(lines)
    : `the joiner crashed or timed out. See \`journalctl -u ${name}\``
  throw new LockkeeperError(`${name}.service fell back to its previous configuration: ${cause}`, {
    code: 'ServiceFailed'
  })
}
