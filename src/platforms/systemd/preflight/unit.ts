/** Detects units and drop-ins that conflict with Lockkeeper's, typically left over from an earlier etcd. */
import { UsageError } from '../../../lib/errors.ts'
import { listAssignments, readDropIns, readEnvironment, readUnitFile } from '../../../lib/unit-file.ts'
import type { UnitFile } from '../../../lib/unit-file.ts'
import { findUnsafeVariable } from '../../../member/etcd/config.ts'
import { readServiceState, unitFilePath } from '../systemctl.ts'
import { CONFIG_DIR, dropInPath, isInstalled, SERVICES } from '../units.ts'
import type { UnitRole } from '../units.ts'
import type { PreflightCheck } from './checks.ts'

export const UNRELATED_ETCD_HINT = 'If that etcd serves another purpose, leave it running, and start this member ' +
  'beside it with `lockkeeper run` (see "Beside another etcd" in docs/existing-etcd.md)'

/** Returns the checks that no unit or drop-in conflicts with these services, which run as `user`. */
export async function listUnitChecks (roles: readonly UnitRole[], user: string): Promise<PreflightCheck[]> {
  const checks: PreflightCheck[] = []
  for (const role of roles) {
    for (const dropIn of await readOperatorDropIns(role)) checks.push(async () => checkDropIn(role, dropIn, user))
  }
  for (const role of roles) checks.push(async () => requireOwnUnit(role))
  return checks
}

/**
 * Checks that a service's name is free, or is used by Lockkeeper.
 * @throws UsageError if the unit is masked or belongs to another program
 */
async function requireOwnUnit (role: UnitRole): Promise<void> {
  const { name } = SERVICES[role]
  const unit = await readUnitFile(name)
  if (unit?.text === '') throw conflict(`${name}.service is masked. Run \`systemctl unmask ${name}\` first`)
  if (await isInstalled(role)) return
  const isLocalUnit = unit?.path === unitFilePath(name)
  // Distribution packages ship a unit even if the service is never used.
  if (!isLocalUnit && (await readServiceState(name)).status === 'stopped') return
  const hint = role === 'member' ? `${UNRELATED_ETCD_HINT}. ` : ''
  throw conflict(`${name}.service already exists and is not managed by Lockkeeper. ${hint}To replace it, ` +
    `run \`systemctl disable --now ${name}\`${isLocalUnit ? ` and move ${unit.path} aside` : ''}`)
}

/** Returns a service's drop-ins, except for the installer's. */
export async function readOperatorDropIns (role: UnitRole): Promise<UnitFile[]> {
  return (await readDropIns(SERVICES[role].name)).filter(({ path }) => path !== dropInPath(role))
}

/**
 * Checks that a drop-in keeps the service's commands, options and user, and cannot make etcd bootstrap a cluster.
 * @throws UsageError with the name of the drop-in
 */
export async function checkDropIn (role: UnitRole, dropIn: UnitFile, user: string): Promise<void> {
  const valuesOf = (directive: string): string[] => listAssignments(dropIn.text, directive)
  const overrides: string[] = []
  if (valuesOf('ExecStart').length > 0) overrides.push('ExecStart=')
  // An empty value removes the unit's own commands.
  for (const directive of ['ExecCondition', 'ExecStartPre']) {
    if (valuesOf(directive).includes('')) overrides.push(`${directive}=`)
  }
  for (const directive of ['User', 'Group']) {
    if (valuesOf(directive).some(value => value !== user)) overrides.push(`${directive}=`)
  }
  const environment = await readEnvironment([dropIn])
  if (Object.keys(environment).some(name => name.startsWith('LOCKKEEPER_'))) {
    overrides.push(`the options in ${CONFIG_DIR} with a LOCKKEEPER_* variable`)
  }
  const unsafeVariable = role === 'member' ? findUnsafeVariable(environment) : undefined
  const problem = overrides.length > 0 ? `it overrides ${overrides.join(' and ')}` : unsafeVariable
  if (problem === undefined) return
  throw conflict(`cannot install ${SERVICES[role].name}.service with the drop-in ${dropIn.path}: ${problem}. ` +
    'Remove that setting, or move the drop-in aside')
}

function conflict (message: string): UsageError {
  return new UsageError(message, { code: 'UnitConflict' })
}
