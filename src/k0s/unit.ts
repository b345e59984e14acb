/** Reads the k0s controller's systemd unit, and edits the flag that decides whether k0s runs its built-in join API. */
import { effectiveValues, listAssignments, readDropIns, readUnitFile, splitCommandLine } from '../lib/unit-file.ts'
import type { UnitFile } from '../lib/unit-file.ts'

export const K0S_SERVICE = 'k0scontroller'
const JOIN_API_COMPONENT = 'control-api'
export const DISABLE_JOIN_API_FLAG = `--disable-components=${JOIN_API_COMPONENT}`

/** An ExecStart directive, including its continuation lines. */
const EXEC_START = /^[ \t]*ExecStart[ \t]*=(?:.*\\\n)*.*$/gm
/** Identifies the ExecStartPre directive of deploy/systemd/k0s-guard.conf. */
const GUARD_COMMAND = '/lockkeeper guard'
const SUBCOMMAND = /\s(["']?)controller\1(?=\s|$)/
const DISABLED_COMPONENTS = /([ \t]?["']?--disable-components(?:=|["']?[ \t]+)["']?)([\w,-]+)(["']?)/g

export interface K0sUnit {
  /** The unit file or drop-in that sets the effective ExecStart. */
  readonly file: UnitFile
  /** The command that k0s will run with at its next start. */
  readonly command: readonly string[]
  /** Whether the start guard runs before that command. */
  readonly isGuarded: boolean
}

/** Returns the k0s controller's unit as it is on disk, or undefined if k0s is not installed as a systemd service. */
export async function readK0sUnit (searchPath?: string[]): Promise<K0sUnit | undefined> {
  const unit = await readUnitFile(K0S_SERVICE, searchPath)
  if (unit === undefined) return undefined
  const files = [unit, ...await readDropIns(K0S_SERVICE, searchPath)]
  const file = files.findLast(({ text }) => listAssignments(text, 'ExecStart').length > 0)
  return file && { file, command: parseCommand(file), isGuarded: runsGuard(files) }
}

/** Reports whether the start guard is installed. k0s's unit need not exist yet. */
export async function isGuardInstalled (): Promise<boolean> {
  return runsGuard(await readDropIns(K0S_SERVICE))
}

function runsGuard (files: readonly UnitFile[]): boolean {
  return effectiveValues(files, 'ExecStartPre').some(line => line.includes(GUARD_COMMAND))
}

function parseCommand (file: UnitFile): string[] {
  return splitCommandLine(effectiveValues([file], 'ExecStart').at(-1) ?? '')
}

/**
 * Returns the command in the ExecStart property that `systemctl show` prints.
 * @param onDisk the command in the unit's files. It is used if it matches, because the property has no quotes.
 */
export function parseLoadedCommand (property: string, onDisk: readonly string[]): readonly string[] {
  const [, afterPath = ''] = property.split(' ; argv[]=')
  const [line = ''] = afterPath.split(' ; ignore_errors=')
  return line === onDisk.join(' ') ? onDisk : line.split(' ')
}

/** Reports whether a unit's command shows the arguments of `k0s controller`, rather than hiding them in a script. */
export function isControllerCommand (command: readonly string[]): boolean {
  return command.includes('controller')
}

/** Substitutes environment variables as systemd does: `$NAME` yields any number of arguments, and `${NAME}` text. */
export function expandVariables (command: readonly string[], environment: NodeJS.ProcessEnv): string[] {
  return command.flatMap(arg => {
    if (/^\$\w+$/.test(arg)) return splitCommandLine(environment[arg.slice(1)] ?? '')
    return arg.replace(/\$\{(\w+)\}/g, (_, name: string) => environment[name] ?? '')
  })
}

/** Returns all values of a flag, given as `--flag=value` or `--flag value`. */
export function listFlagValues (command: readonly string[], flag: string): string[] {
  return command.flatMap((arg, index) => {
    if (arg === flag) return command[index + 1] ?? []
    return arg.startsWith(`${flag}=`) ? arg.slice(flag.length + 1) : []
  })
}

/** Reports whether a `k0s controller` command runs the built-in join API. */
export function isJoinApiEnabled (command: readonly string[]): boolean {
  return !listFlagValues(command, '--disable-components').some(list => list.split(',').includes(JOIN_API_COMPONENT))
}

/**
 * Returns the text of a k0s unit with the built-in join API enabled or disabled. Other components are unaffected.
 * @returns undefined if the command is not recognized, for example because it runs a wrapper script
 */
export function setJoinApiEnabled (file: UnitFile, enabled: boolean): string | undefined {
  if (isJoinApiEnabled(parseCommand(file)) === enabled) return file.text
  const text = file.text.replace(EXEC_START, enabled ? removeDisableFlag : addDisableFlag)
  return isJoinApiEnabled(parseCommand({ ...file, text })) === enabled ? text : undefined
}

function addDisableFlag (directive: string): string {
  return directive.replace(SUBCOMMAND, `$& ${DISABLE_JOIN_API_FLAG}`)
}

function removeDisableFlag (directive: string): string {
  return directive.replace(DISABLED_COMPONENTS, (_, flag: string, list: string, closingQuote: string) => {
    const others = list.split(',').filter(component => component !== JOIN_API_COMPONENT)
    return others.length === 0 ? '' : flag + others.join(',') + closingQuote
  })
}
