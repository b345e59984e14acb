import type { Command } from 'commander'
import { ActionCommand } from '../command.ts'

/** Creates the `lockkeeper docs` command. */
export function docsCommand (): Command {
  return new ActionCommand('docs', { dropPrivileges: 'never', checksVolume: true })
    .summary('print a runbook or another page of the manual')
    .description('Prints a page or a section of this version\'s manual, as Markdown. Without an argument, lists ' +
      'the pages. Needs neither a network nor a cluster.')
    .argument('[reference...]', 'PAGE, PAGE#SECTION, or a reference as an alert or a message gives it')
    .addHelpText('after', `
Examples:
  lockkeeper docs runbooks | less
  lockkeeper docs docs/runbooks.md#quorum-is-lost
  lockkeeper docs "Quorum is lost" in docs/runbooks.md
`)
    .action(async (words: readonly string[]) => {
      // The help loads every command, but must not load the manual.
      const { listPages, readManual } = await import('../manual/pages.ts')
      process.stdout.write(words.length === 0 ? listPages() : readManual(words.join(' ')))
    })
}
