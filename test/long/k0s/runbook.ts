/** Runs the shell blocks of docs/k0s-runbooks.md as they are printed. */
import { followRunbook } from '../support/runbook.ts'
import type { Targets } from '../support/runbook.ts'
import { UNUSED_COMPONENTS } from './helpers.ts'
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

/** Follows "Rejoin a controller" for one that has lost the guard's record. */
export async function rejoinWithoutRecord (controller: Controller, healthy: Controller): Promise<void> {
  const values = { 'lockkeeper install': 'lockkeeper uninstall server && lockkeeper install' }
  await followSection('Rejoin a controller', listRejoinTargets(controller, healthy), values)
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

/** Follows "Create a new, empty cluster". Returns the output of its last step. */
export async function startOver (first: Controller, others: readonly Controller[] = []): Promise<string | undefined> {
  const targets = { 'On every controller': [first, ...others], 'On the first controller': [first] }
  const values = { FLAGS: `--disable-components=${UNUSED_COMPONENTS.join(',')}` }
  return (await followSection('Create a new, empty cluster', targets, values)).at(-1)
}
