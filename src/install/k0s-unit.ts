/** Edits the k0s unit to disable or restore the built-in join API, which listens on the same port as Lockkeeper. */
import { UsageError } from '../lib/errors.ts'
import { readFileIfExists } from '../pki/files.ts'
import { replaceFile } from './files.ts'
import { readEffectiveUnit, systemctl, unitFilePath } from './systemd.ts'

const K0S_SERVICE = 'k0scontroller'
const DISABLE_FLAG = '--disable-components=control-api'
/** Records that Lockkeeper, not the operator, added the flag. Uninstalling matches this line, so it must not change. */
const MARKER = `# added-by-lockkeeper: ${DISABLE_FLAG}\n`
const CONTROLLER_COMMAND = /^(ExecStart=\S.*?["\s]controller"?)(?=\s|$)/m

/**
 * Adds the flag that disables the join API to a k0s unit, unless the API is already disabled.
 * @param unit the text of the unit file
 * @param effectiveUnit the text of the unit file and its drop-ins
 * @returns the new text, or undefined if ExecStart is not recognized or a drop-in overrides it
 */
export function disableJoinApi (unit: string, effectiveUnit: string): string | undefined {
  if (/^(?:(?!#).)*--disable-components[= ]\S*control-api/m.test(effectiveUnit)) return unit
  const commands = effectiveUnit.match(/^ExecStart=\S/gm) ?? []
  if (commands.length !== 1 || !CONTROLLER_COMMAND.test(unit)) return undefined
  return unit.replace(CONTROLLER_COMMAND, (_line, command: string) => `${MARKER}${command} ${DISABLE_FLAG}`)
}

/** Reverts {@link disableJoinApi}. A flag that the operator added is left in place. */
export function restoreJoinApi (unit: string): string {
  return unit.includes(MARKER) ? unit.replace(MARKER, '').replace(` ${DISABLE_FLAG}`, '') : unit
}

/**
 * Returns this host's k0s unit with the join API disabled, without writing it.
 * @returns undefined if k0s is not installed as a service, or its join API is already disabled
 * @throws UsageError if the operator must edit the unit manually
 */
export async function planDisableJoinApi (): Promise<string | undefined> {
  const effectiveUnit = await readEffectiveUnit(K0S_SERVICE)
  if (effectiveUnit === undefined) return undefined
  const unit = await readFileIfExists(unitFilePath(K0S_SERVICE)) ?? ''
  const updated = disableJoinApi(unit, effectiveUnit)
  if (updated === undefined) {
    throw new UsageError('cannot disable the built-in k0s join API automatically. ' +
      `Add ${DISABLE_FLAG} to ExecStart in ${K0S_SERVICE}.service, and rerun this command`)
  }
  return updated === unit ? undefined : updated
}

/** Returns this host's k0s unit with the join API restored, or undefined if Lockkeeper did not disable the API. */
export async function planRestoreJoinApi (): Promise<string | undefined> {
  const unit = await readFileIfExists(unitFilePath(K0S_SERVICE)) ?? ''
  const updated = restoreJoinApi(unit)
  return updated === unit ? undefined : updated
}

/** Replaces the k0s unit file and restarts k0s. */
export async function restartK0s (unit: string): Promise<void> {
  await replaceFile(unitFilePath(K0S_SERVICE), unit, 0o644)
  await systemctl('daemon-reload')
  await systemctl('restart', K0S_SERVICE)
}
