/** Detects units and drop-ins that conflict with Lockkeeper's, typically left over from an earlier etcd. */
import { UsageError } from '../../../lib/errors.ts'
import { listAssignments, readDropIns, readEnvironment, readUnitFile } from '../../../lib/unit-file.ts'
import type { UnitFile } from '../../../lib/unit-file.ts'
import { findUnsafeVariable } from '../../../member/etcd/config.ts'
import { FOREIGN_ETCD_HINT } from '../../../member/remedies.ts'
import { readServiceState, unitFilePath } from '../systemctl.ts'
import { CONFIG_DIR, dropInPath, isInstalled, SERVICES } from '../units.ts'
import type { UnitRole } from '../units.ts'
import type { PreflightCheck } from './checks.ts'

/** The remedy for a conflict with an etcd that the operator may also have meant to hand over. */
export const EXISTING_ETCD_HINT = `${FOREIGN_ETCD_HINT}. If Lockkeeper is meant to take its place, see ` +
  '"Hosts that already run etcd" in docs/install.md'

const DROP_IN_REMEDY = 'Remove that setting, or move the drop-in aside'
const FOREIGN_DROP_IN_REMEDY = 'It belongs to the existing etcd, and matters only if Lockkeeper is to take its place'

/** Returns the checks that no unit or drop-in conflicts with these services, which run as `user`. */
export async function listUnitChecks (roles: readonly UnitRole[], user: string): Promise<PreflightCheck[]> {
  const checks: PreflightCheck[] = []
  for (const role of roles) {
    const isForeignEtcd = role === 'member' && await isForeignUnit(role)
    const remedy = isForeignEtcd ? FOREIGN_DROP_IN_REMEDY : DROP_IN_REMEDY
    const dropIns = await readOperatorDropIns(role)
    for (const dropIn of dropIns) checks.push(async () => checkDropIn(role, dropIn, user, remedy))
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
  if (!await isForeignUnit(role)) return
  const problem = `${name}.service already exists and is not managed by Lockkeeper`
  if (role === 'member') throw conflict(`${problem}. ${EXISTING_ETCD_HINT}`)
  const moveUnit = unit?.path === unitFilePath(name) ? ` and move ${unit.path} aside` : ''
  throw conflict(`${problem}. To replace it, run \`systemctl disable --now ${name}\`${moveUnit}`)
}

async function isForeignUnit (role: UnitRole): Promise<boolean> {
  if (await isInstalled(role)) return false
  const { name } = SERVICES[role]
  const isLocalUnit = (await readUnitFile(name))?.path === unitFilePath(name)
  // Distribution packages ship a unit even if the service is never used.
  return isLocalUnit || (await readServiceState(name)).status !== 'stopped'
}

/** Returns a service's drop-ins, except for the installer's. */
export async function readOperatorDropIns (role: UnitRole): Promise<UnitFile[]> {
  return (await readDropIns(SERVICES[role].name)).filter(({ path }) => path !== dropInPath(role))
}

/**
 * Checks that a drop-in keeps the service's commands, options and user, and cannot make etcd bootstrap a cluster.
 * @throws UsageError with the name of the drop-in
 */
export async function checkDropIn (
  role: UnitRole, dropIn: UnitFile, user: string, remedy = DROP_IN_REMEDY
): Promise<void> {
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
    remedy)
}

function conflict (message: string): UsageError {
  return new UsageError(message, { code: 'UnitConflict' })
}
