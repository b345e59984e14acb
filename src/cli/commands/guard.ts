import type { Command } from 'commander'
import { ERROR_PREFIX } from '../../lib/errors.ts'
import { sanitizeLines } from '../../lib/sanitize.ts'
import { guardStart, readPendingStart } from '../../platforms/k0s/guard.ts'
import { formatRefusal } from '../../platforms/k0s/refusals.ts'
import { GUARD_DIR } from '../../server/k0s/record.ts'
import { ActionCommand } from '../command.ts'

/** Creates the command that deploy/systemd/k0s-guard.conf runs. */
export function guardCommand (): Command {
  return new ActionCommand('guard', { dropPrivileges: 'never' })
    .summary('decide whether k0s may start; run by its systemd unit')
    .description('Keeps a k0s controller from creating a second cluster. `lockkeeper install server --k0s` makes ' +
      'systemd run this before each start of k0s. Renames the leftovers of an unfinished join, and prints "allow" or ' +
      'the refusal. See docs/k0s-guard.md.')
    .action(async () => {
      const log = (message: string): void => { process.stderr.write(`${message}\n`) }
      const start = await readPendingStart(process.env)
      const { decision, k0sDir } = await guardStart(start, { recordDir: GUARD_DIR, log })
      const verdict = decision.kind === 'refuse' ? ERROR_PREFIX + formatRefusal(decision, k0sDir) : 'allow'
      process.stdout.write(`${sanitizeLines(verdict)}\n`)
    })
}
