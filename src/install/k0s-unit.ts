/** Turns k0s's own join API off, which listens where Lockkeeper does, and on again. */
import { UsageError } from '../lib/errors.ts'
import { readFileIfExists } from '../pki/files.ts'
import { replaceFile } from './files.ts'
import { readUnit, systemctl, unitFile } from './systemd.ts'

const NAME = 'k0scontroller'
const FLAG = '--disable-components=control-api'
/** Shows later that the flag is not the operator's. */
const NOTE = `# \`lockkeeper install server --k0s\` has added ${FLAG}.\n`
const COMMAND = /^(ExecStart=\S.*?["\s]controller"?)(?=\s|$)/m

/**
 * @param unit k0s's own file
 * @param whole the same with its drop-ins
 * @returns the unit with the flag; undefined when another place sets the command
 */
export function disableJoinApi (unit: string, whole: string): string | undefined {
  if (/^(?:(?!#).)*--disable-components[= ]\S*control-api/m.test(whole)) return unit
  const commands = whole.match(/^ExecStart=\S/gm) ?? []
  if (commands.length !== 1 || !COMMAND.test(unit)) return undefined
  return unit.replace(COMMAND, (_line, command: string) => `${NOTE}${command} ${FLAG}`)
}

/** The way back. */
export function restoreJoinApi (unit: string): string {
  return unit.includes(NOTE) ? unit.replace(NOTE, '').replace(` ${FLAG}`, '') : unit
}

/**
 * @returns what turns it off, where k0s is a service of this host and has it
 * @throws UsageError when the operator has to do that
 */
export async function planWithoutJoinApi (): Promise<(() => Promise<void>) | undefined> {
  const whole = await readUnit(NAME)
  if (whole === undefined) return undefined
  const unit = await readFileIfExists(unitFile(NAME)) ?? ''
  const changed = disableJoinApi(unit, whole)
  if (changed === undefined) {
    throw new UsageError(`add ${FLAG} to the command in ${NAME}.service, then run this again: ` +
      'k0s\'s own join API has to make room')
  }
  return changed === unit ? undefined : async () => restartWith(changed)
}

/** @returns what turns it on again, if Lockkeeper has turned it off */
export async function planWithJoinApi (): Promise<(() => Promise<void>) | undefined> {
  const unit = await readFileIfExists(unitFile(NAME)) ?? ''
  const changed = restoreJoinApi(unit)
  return changed === unit ? undefined : async () => restartWith(changed)
}

async function restartWith (unit: string): Promise<void> {
  await replaceFile(unitFile(NAME), unit, 0o644)
  await systemctl('daemon-reload')
  await systemctl('restart', NAME)
}
