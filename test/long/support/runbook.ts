/** Runs the shell blocks of a page in docs/ as they are printed. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { REPO_ROOT } from '../../support/executable.ts'
import type { Machine } from '../../support/machines.ts'

/** The machines for each comment that opens a block, such as `On the survivor`. */
export type Targets = Readonly<Record<string, ReadonlyArray<Pick<Machine, 'mustRun'>>>>

/** Returns a section of a page, without its subsections. */
export function readSection (page: string, heading: string): string {
  const text = readFileSync(join(REPO_ROOT, 'docs', page), 'utf8')
  const section = text.split(/^#{2,} /m).find(part => part.startsWith(`${heading}\n`))
  if (section === undefined) throw new Error(`docs/${page} has no section "${heading}"`)
  return section
}

/**
 * Runs the blocks of a section in order. `TOKEN` stands for the last line from a block with `token create`.
 * @param page the name of the file
 * @param values the text for other placeholders
 * @returns the standard output of each block on each of its machines
 */
export async function followRunbook (
  page: string, heading: string, targets: Targets, values: Readonly<Record<string, string>> = {}
): Promise<string[]> {
  const section = readSection(page, heading)
  const outputs: string[] = []
  const replacements = new Map(Object.entries(values))
  for (const [, comment = '', commands = ''] of section.matchAll(/^ *```sh\n *# (.*)\n([^]*?)^ *```$/gm)) {
    const machines = targets[comment]
    if (machines === undefined) throw new Error(`"${heading}" has a block with an unknown target: "${comment}"`)
    for (const machine of machines) {
      const piped = commands.replace(/^.* --token-file -$/gm, 'echo TOKEN | $&')
      const script = [...replacements].reduce((done, [name, value]) => done.replace(name, value), piped)
      const output = await machine.mustRun(`(set -e; ${script}) 2> stderr.log || { cat stderr.log; exit 1; }`)
      if (commands.includes('token create')) replacements.set('TOKEN', output.trim().split('\n').at(-1)!)
      outputs.push(output.trim())
    }
  }
  return outputs
}
