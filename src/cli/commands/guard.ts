import { Command } from 'commander'
import { DEFAULT_DATA_DIR } from '../../k0s/config.ts'
import { formatRefusal } from '../../k0s/refusals.ts'
import { ERROR_PREFIX } from '../../lib/errors.ts'
import { sanitizeLines } from '../../lib/sanitize.ts'
import { guardStart, readPendingLaunch } from '../../platforms/systemd/k0s-guard/guard.ts'
import { SERVICES } from '../../platforms/systemd/units.ts'

/** Creates the command that deploy/systemd/k0s-guard.conf runs. */
export function guardCommand (): Command {
  return new Command('guard')
    .summary('decide whether k0s may start; run by its systemd unit')
    .description('Keeps a k0s controller from creating a second cluster. `lockkeeper install server --k0s` makes ' +
      'systemd run this before each start of k0s. Renames the leftovers of an unfinished join, and prints "allow" or ' +
      'the refusal. See docs/k0s.md.')
    .action(async () => {
      const log = (message: string): void => { process.stderr.write(`${message}\n`) }
      const launch = await readPendingLaunch(process.env)
      const decision = await guardStart(launch, { serverDir: SERVICES.server.dataDir, log })
      const k0sDir = (launch.ok ? launch.paths?.k0sDir : undefined) ?? DEFAULT_DATA_DIR
      const verdict = decision.kind === 'refuse' ? ERROR_PREFIX + formatRefusal(decision, k0sDir) : 'allow'
      process.stdout.write(`${sanitizeLines(verdict)}\n`)
    })
}
