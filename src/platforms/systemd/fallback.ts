/** Detects that etcd runs with the last configuration that worked, because the joiner or the new settings failed. */
import { lstat } from 'node:fs/promises'
import { ERROR_PREFIX, ignoreNotFound, LockkeeperError } from '../../lib/errors.ts'
import { describeFallback } from '../../member/state/env-file.ts'
import { asMemberOwner, readMemberFile } from '../../member/state/member-file.ts'
import { findFailureMessage, readJournal, readLastFailure, readProperties, readServiceState } from './systemctl.ts'
import { SERVICE_MEMBER_DIR, SERVICES } from './units.ts'

/** See ExecStartPre= in deploy/systemd/etcd.service. */
const ENV_FILE = '/run/etcd/etcd.env'
const FALLBACK_MESSAGE = 'starting etcd with the last configuration that worked'
const JOINER_TIMEOUT_MS = 10_000

/** Reports whether the current start of etcd.service has ignored the config file. */
export async function hasFallenBack (): Promise<boolean> {
  return (await lstat(ENV_FILE).catch(ignoreNotFound))?.isSymbolicLink() === true
}

/**
 * Reports whether the current start of etcd.service spent the joiner's whole time limit before it ran etcd. The journal
 * does not show that: `timeout` prints nothing, and the shell only "Killed".
 */
export async function hasJoinerTimedOut (): Promise<boolean> {
  const { ConditionTimestampMonotonic: beganAtUs, ExecMainStartTimestampMonotonic: ranAtUs } =
    await readProperties(SERVICES.member.name, 'ConditionTimestampMonotonic', 'ExecMainStartTimestampMonotonic')
  return (Number(ranAtUs) - Number(beganAtUs)) / 1_000 >= JOINER_TIMEOUT_MS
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
  throw new LockkeeperError(`${name}.service fell back to its previous configuration: ${await explainFallback(name)}`, {
    code: 'ServiceFailed'
  })
}

async function explainFallback (name: string): Promise<string> {
  if (await hasJoinerTimedOut()) return 'the joiner took more than the 10 s that it is allowed. Check this host\'s load'
  const journal = await readJournal(name, (await readServiceState(name)).invocationId, 'all')
  const lines = journal.includes(FALLBACK_MESSAGE) ? journal.slice(0, journal.indexOf(FALLBACK_MESSAGE)) : journal
  const hasError = lines.some(line => line.startsWith(ERROR_PREFIX))
  return hasError ? findFailureMessage(lines) : `the joiner crashed. See \`journalctl -u ${name}\``
}
