/** Detects units and drop-ins that conflict with Lockkeeper's, typically left over from an earlier etcd. */
import { readFile } from 'node:fs/promises'
import { ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { effectiveValues, listAssignments, readDropIns, readUnitFile, splitCommandLine } from '../../../lib/unit-file.ts'
import type { UnitFile } from '../../../lib/unit-file.ts'
import { findUnsafeVariable } from '../../etcd/config.ts'
import { readServiceState, unitFilePath } from '../systemd.ts'
import { CONFIG_DIR, dropInPath, isInstalled, SERVICES } from '../units.ts'
import type { UnitRole } from '../units.ts'

/**
 * Checks that a service's name is free, or is used by Lockkeeper.
 * @throws UsageError if the unit is masked or belongs to another program
 */
export async function requireOwnUnit (role: UnitRole): Promise<void> {
  const { name } = SERVICES[role]
  const unit = await readUnitFile(name)
  if (unit?.text === '') throw conflict(`${name}.service is masked. Run \`systemctl unmask ${name}\` first`)
  if (await isInstalled(role)) return
  const isLocalUnit = unit?.path === unitFilePath(name)
  // Distribution packages ship a unit even if the service is never used.
  if (!isLocalUnit && (await readServiceState(name)).status === 'stopped') return
  throw conflict(`${name}.service already exists and is not managed by Lockkeeper. To replace it, ` +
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
  const assigns = (directive: string, isConflict: (value: string) => boolean): string[] =>
    listAssignments(dropIn.text, directive).some(isConflict) ? [`${directive}=`] : []
  const overrides = [
    ...assigns('ExecStart', () => true),
    ...['ExecCondition', 'ExecStartPre'].flatMap(directive => assigns(directive, value => value === '')),
    ...['User', 'Group'].flatMap(directive => assigns(directive, value => value !== user))
  ]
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

/** As in systemd, EnvironmentFile= takes precedence over Environment=. */
async function readEnvironment (files: readonly UnitFile[]): Promise<Record<string, string>> {
  const assignments = effectiveValues(files, 'Environment').flatMap(splitCommandLine)
  for (const path of effectiveValues(files, 'EnvironmentFile')) {
    assignments.push(...(await readFile(path.replace(/^-/, ''), 'utf8').catch(ignoreNotFound))?.split('\n') ?? [])
  }
  return Object.fromEntries(assignments.flatMap(assignment => {
    const [, variable, , value = ''] = /^(\w+)\s*=\s*(?!\s)(["']?)(.*)\2$/.exec(assignment.trim()) ?? []
    return variable === undefined ? [] : [[variable, value]]
  }))
}

function conflict (message: string): UsageError {
  return new UsageError(message, { code: 'UnitConflict' })
}
