import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Command } from 'commander'
import { loadProgram } from '../../../src/cli/program.ts'
import { REPO_ROOT } from '../../support/executable.ts'

/** Matches a command in backticks, in a <code> element, or on a line of a help example. */
const QUOTED_COMMAND = /(?:`|<code>|^ {2}|\| |\$\()lockkeeper ([a-z][^`<|&)\n]*)/gm

/** Returns the first subcommand or option that does not exist. Interpolated values and etcd's flags are skipped. */
function findUnknownWord (program: Command, line: string): string | undefined {
  let command = program
  for (const word of line.replace(/ -- .*/, '').match(/\$\{.*?\}|[^\s\\$]+/g) ?? []) {
    if (word.startsWith('${') && command.commands.length > 0) return undefined
    if (word.startsWith('--')) {
      if (!command.options.some(({ long }) => long === word.split('=')[0])) return word
    } else if (command.commands.length > 0) {
      const subcommand = command.commands.find(candidate => candidate.name() === word)
      if (subcommand === undefined) return word
      command = subcommand
    }
  }
  return undefined
}

t.test('every quoted command has an existing subcommand and options', async t => {
  const program = await loadProgram()
  const lines = ['src', 'routes', 'deploy']
    .flatMap(directory => readdirSync(join(REPO_ROOT, directory), { recursive: true, withFileTypes: true }))
    .filter(entry => entry.isFile())
    // A message may be split across several string literals.
    .map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8').replace(/['`] \+\n\s*['`]/g, ''))
    .flatMap(text => [...text.matchAll(QUOTED_COMMAND)].map(([, line = '']) => line))
  t.ok(lines.length > 100)
  t.same(lines.filter(line => findUnknownWord(program, line) !== undefined), [])
  t.same(['member evict', 'leave --force'].map(line => findUnknownWord(program, line)), ['evict', '--force'])
})
