/** Runs the shell blocks of docs/k0s.md as they are printed. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { REPO_ROOT } from '../../support/executable.ts'
import type { Controller } from './helpers.ts'

/** The controllers for each comment that opens a block, such as `On the survivor`. */
export type Targets = Readonly<Record<string, readonly Controller[]>>

const PAGE = readFileSync(join(REPO_ROOT, 'docs', 'k0s.md'), 'utf8')

/**
 * Runs the blocks of a section in order. `TOKEN` stands for the output of the last `k0s token create`.
 * @param values the text for other placeholders
 * @returns the standard output of each block on each of its controllers
 */
export async function followSection (
  heading: string, targets: Targets, values: Readonly<Record<string, string>> = {}
): Promise<string[]> {
  const section = PAGE.split(/^#{2,} /m).find(part => part.startsWith(`${heading}\n`))
  if (section === undefined) throw new Error(`docs/k0s.md has no section "${heading}"`)
  const outputs: string[] = []
  const replacements = new Map(Object.entries(values))
  for (const [, comment = '', commands = ''] of section.matchAll(/^ *```sh\n *# (.*)\n([^]*?)^ *```$/gm)) {
    const controllers = targets[comment]
    if (controllers === undefined) throw new Error(`"${heading}" has a block with an unknown target: "${comment}"`)
    for (const controller of controllers) {
      const script = [...replacements].reduce((text, [name, value]) => text.replace(name, value), commands)
      const output = await controller.mustRun(`(set -e; ${script}) 2> stderr.log || { cat stderr.log; exit 1; }`)
      if (commands.includes('k0s token create')) replacements.set('TOKEN', output.trim())
      outputs.push(output.trim())
    }
  }
  return outputs
}

/** Follows "Rejoin a controller". */
export async function rejoin (controller: Controller, healthy: Controller): Promise<void> {
  const targets = { 'On a controller of the cluster': [healthy], 'On the controller to rejoin': [controller] }
  await followSection('Rejoin a controller', targets)
}
