/** Runs the shell blocks of docs/k0s-runbooks.md as they are printed. */
import { followRunbook } from '../../support/runbook.ts'
import type { Targets } from '../../support/runbook.ts'
import type { Controller } from './helpers.ts'

/** See {@link followRunbook}. */
export async function followSection (
  heading: string, targets: Targets, values?: Readonly<Record<string, string>>
): Promise<string[]> {
  return followRunbook('k0s-runbooks.md', heading, targets, values)
}

/** Follows "Rejoin a controller". */
export async function rejoin (controller: Controller, healthy: Controller): Promise<void> {
  const targets = { 'On a controller of the cluster': [healthy], 'On the controller to rejoin': [controller] }
  await followSection('Rejoin a controller', targets)
}
