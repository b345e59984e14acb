/** Runs the shell blocks of docs/k0s-runbooks.md, and the commands of remedies, as they are printed. */
import { followRunbook } from '../../support/runbook.ts'
import type { Targets } from '../../support/runbook.ts'
import { findCommand } from './helpers.ts'
import type { Controller } from './helpers.ts'

type Shell = Pick<Controller, 'mustRun'>

const IF_UNRELATED = 'On the controller to rejoin, if it comes from an unrelated cluster'
const IF_REMOVAL_NEEDED = 'On a controller of the cluster, if the old member must be removed'

/** Keeps commands from relying on `./lockkeeper`, which a k0sctl host lacks. */
function inEmptyDirectory (machine: Shell): Shell {
  return { mustRun: async command => machine.mustRun(`cd "$(mktemp -d)" && ${command}`) }
}

/** See {@link followRunbook}. */
export async function followSection (
  heading: string, targets: Targets, values?: Readonly<Record<string, string>>
): Promise<string[]> {
  const shells = Object.entries(targets).map(([name, machines]) => [name, machines.map(inEmptyDirectory)] as const)
  return followRunbook('k0s-runbooks.md', heading, Object.fromEntries(shells), values)
}

/**
 * Follows "Rejoin a controller".
 * @param oldMemberId in hexadecimal, if that member must be removed
 */
export async function rejoin (controller: Controller, healthy: Controller, oldMemberId?: string): Promise<void> {
  const targets = {
    ...listRejoinTargets(controller, healthy),
    [IF_REMOVAL_NEEDED]: oldMemberId === undefined ? [] : [healthy]
  }
  // There is no terminal at which to confirm the removal.
  await followSection('Rejoin a controller', targets, { 'remove ID': `remove ${oldMemberId} --yes` })
}

/** Follows "Rejoin a controller" for one that comes from an unrelated cluster. */
export async function moveToCluster (controller: Controller, healthy: Controller): Promise<void> {
  const targets = { ...listRejoinTargets(controller, healthy), [IF_UNRELATED]: [controller] }
  await followSection('Rejoin a controller', targets)
}

/** Returns the targets of "Rejoin a controller", without its optional steps. */
function listRejoinTargets (controller: Controller, healthy: Controller): Targets {
  return {
    'On a controller of the cluster': [healthy],
    'On the controller to rejoin': [controller],
    [IF_UNRELATED]: [],
    [IF_REMOVAL_NEEDED]: []
  }
}

/** Runs every command in the part of a remedy that the first group of `part` matches. */
export async function followRemedy (controller: Controller, remedy: string, part: RegExp): Promise<void> {
  const [, steps] = part.exec(remedy) ?? []
  if (steps === undefined) throw new Error(`the remedy does not match ${String(part)}: ${remedy}`)
  for (const [, command = ''] of steps.matchAll(/`([^`]+)`/g)) await inEmptyDirectory(controller).mustRun(command)
}

/** Follows a remedy's steps for a rejoin, where the old member need not be removed. */
export async function rejoinAsAdvised (controller: Controller, healthy: Controller, remedy: string): Promise<void> {
  const token = await healthy.mustRun(`${findCommand(remedy, 'k0s token create')} 2> /dev/null`)
  await followRemedy(controller, remedy.replace('\'TOKEN\'', token.trim()), /On the one to rejoin(.*?)If a load/)
  await followRemedy(controller, remedy, /Then, on the one to rejoin(.*?)See "Rejoin/)
}
