/** Reports Lockkeeper's systemd units that have failed, including those that an operator has installed by hand. */
import { existsSync } from 'node:fs'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { hasSystemd, readUnits, unitFilePath } from './systemctl.ts'
import { SERVICES } from './units.ts'

const BACKUP_SERVICE = 'lockkeeper-backup'
/** Other checks see whether these work, and know the causes of their failures. */
const DAEMONS = [SERVICES.server, SERVICES.sync].map(({ name }) => `${name}.service`)

export type UnitState = Readonly<Record<'Id' | 'ActiveState' | 'SubState' | 'Result', string>>

/**
 * Reads the units that systemd has loaded, which include all that have failed.
 * @throws LockkeeperError if systemd is unavailable
 */
export async function readOwnUnits (): Promise<UnitState[]> {
  if (!hasSystemd()) return []
  return readUnits(['lockkeeper.service', 'lockkeeper-*'], 'Id', 'ActiveState', 'SubState', 'Result')
}

/**
 * Reports each unit that has failed, or waits to restart after a failure.
 * @param units undefined if systemd did not respond
 * @param others the findings of the other checks
 */
export function diagnoseUnits (
  units: readonly UnitState[] | undefined, others: readonly Finding[],
  hasBackupService = existsSync(unitFilePath(BACKUP_SERVICE))
): Finding[] {
  if (units === undefined) {
    const message = `Cannot check ${BACKUP_SERVICE}.service, because systemd did not respond.`
    const remediation = `As root, run \`systemctl status ${BACKUP_SERVICE}\`.`
    return hasBackupService ? [createFinding('CheckIncomplete', message, remediation)] : []
  }
  const hasError = others.some(({ severity }) => severity === 'error')
  return units.filter(hasFailed).filter(({ Id }) => !hasError || !DAEMONS.includes(Id)).map(({ Id, Result }) => {
    const unit = quoteShellArg(Id)
    const remediation = `For the cause, run \`journalctl -u ${unit}\`. Fix it, and run \`systemctl restart ${unit}\`.`
    return createFinding('UnitFailed', `${Id} has failed (${Result}).`, remediation)
  })
}

function hasFailed ({ ActiveState, SubState, Result }: UnitState): boolean {
  return ActiveState === 'failed' || (SubState.includes('auto-restart') && Result !== 'success')
}
