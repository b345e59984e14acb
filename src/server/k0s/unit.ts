/** Reads the k0s controller's systemd unit, and edits the flag that decides whether k0s runs its built-in join API. */
import { execFile } from 'node:child_process'
import { lstat } from 'node:fs/promises'
import { promisify } from 'node:util'
import {
  effectiveValues, listAssignments, readDropIns, readEnvironment, readUnitFile, selectSection, splitCommandLine,
  UNIT_DIR
} from '../../lib/unit-file.ts'
import type { UnitFile } from '../../lib/unit-file.ts'
import { isJoinApiEnabled, JOIN_API_COMPONENT } from './command.ts'
import type { Installation } from './record-rules.ts'

export const K0S_SERVICE = 'k0scontroller'
export const DISABLE_JOIN_API_FLAG = `--disable-components=${JOIN_API_COMPONENT}`

/** An ExecStart directive, including its continuation lines. */
const EXEC_START = /^[ \t]*ExecStart[ \t]*=(?:.*\\\n)*.*$/gm
/** The ExecStartPre directive of deploy/systemd/k0s-guard.conf. With the prefix `-`, a refusal would be ignored. */
const GUARD_DIRECTIVE = /^\/bin\/sh .*\/lockkeeper guard/
const SYSTEMCTL_TIMEOUT_MS = 5_000
const SUBCOMMAND = /\s(["']?)controller\1(?=\s|$)/
const DISABLED_COMPONENTS = /([ \t]?["']?--disable-components(?:=|["']?[ \t]+)["']?)([\w,-]+)(["']?)/g

export interface K0sUnit {
  /** The unit file or drop-in that sets the effective ExecStart. */
  readonly file: UnitFile
  /** The command in ExecStart, before its variables are expanded. */
  readonly template: readonly string[]
  /** The command that k0s will run with at its next start. */
  readonly command: readonly string[]
  /** The variables that the unit sets. */
  readonly environment: NodeJS.ProcessEnv
  /** Whether the start guard runs directly before that command, and so sees the disks that k0s will see. */
  readonly isGuarded: boolean
}

/** Returns the k0s controller's unit as it is on disk, or undefined if k0s is not installed as a systemd service. */
export async function readK0sUnit (searchPath?: string[]): Promise<K0sUnit | undefined> {
  const unit = await readUnitFile(K0S_SERVICE, searchPath)
  if (unit === undefined) return undefined
  const files = [unit, ...await readDropIns(K0S_SERVICE, searchPath)]
  const file = files.findLast(file => listAssignments(serviceSection(file).text, 'ExecStart').length > 0)
  if (file === undefined) return undefined
  const template = parseCommand(file)
  const environment = await readEnvironment(files.map(serviceSection))
  const command = expandVariables(template, environment)
  return { file, template, command, environment, isGuarded: isGuard(listPreCommands(files).at(-1)) }
}

/** The parts of a unit that protect a controller. */
export type UnitProtection = Pick<K0sUnit, 'command' | 'isGuarded'>

/**
 * Returns the unit as systemd has loaded it, which applies until the next reload or boot, whatever its files say.
 * @returns undefined if systemd does not respond
 */
export async function readLoadedUnit (onDisk: K0sUnit): Promise<UnitProtection | undefined> {
  const args = ['show', '--property=ExecStart,ExecStartPre', K0S_SERVICE]
  const result = await promisify(execFile)('systemctl', args, { timeout: SYSTEMCTL_TIMEOUT_MS }).catch(() => undefined)
  return result && parseLoadedUnit(result.stdout, onDisk)
}

/** Parses the properties ExecStart and ExecStartPre, as `systemctl show` prints them. */
export function parseLoadedUnit (
  properties: string, { template, environment }: Pick<K0sUnit, 'template' | 'environment'>
): UnitProtection {
  const [execStart = ''] = listAssignments(properties, 'ExecStart')
  const lastPreCommand = listAssignments(properties, 'ExecStartPre').at(-1) ?? ''
  return {
    command: expandVariables(parseLoadedCommand(execStart, template), environment),
    isGuarded: isGuard(parseLoadedCommand(lastPreCommand, []).join(' '))
  }
}

/** Identifies the last run of `k0s install`. Returns undefined if the unit is missing or disabled. */
export async function readInstallation (unitDir = UNIT_DIR): Promise<Installation | undefined> {
  async function readTime (path: string): Promise<string | undefined> {
    const stats = await lstat(path).catch(() => undefined)
    return stats?.mtime.toISOString()
  }
  const unitTime = await readTime(`${unitDir}/${K0S_SERVICE}.service`)
  const linkTime = await readTime(`${unitDir}/multi-user.target.wants/${K0S_SERVICE}.service`)
  return unitTime === undefined || linkTime === undefined ? undefined : { unitTime, linkTime }
}

/** Reports whether the start guard is installed. k0s's unit need not exist yet. */
export async function isGuardInstalled (): Promise<boolean> {
  return listPreCommands(await readDropIns(K0S_SERVICE)).some(isGuard)
}

/** Returns the [Service] sections of the k0s controller's unit and drop-ins. The unit itself need not exist. */
export async function readServiceSections (): Promise<UnitFile[]> {
  const unit = await readUnitFile(K0S_SERVICE)
  const dropIns = await readDropIns(K0S_SERVICE)
  return (unit === undefined ? dropIns : [unit, ...dropIns]).map(serviceSection)
}

function listPreCommands (files: readonly UnitFile[]): string[] {
  return effectiveValues(files.map(serviceSection), 'ExecStartPre')
}

function isGuard (commandLine: string | undefined): boolean {
  return commandLine !== undefined && GUARD_DIRECTIVE.test(commandLine)
}

function serviceSection (file: UnitFile): UnitFile {
  return selectSection(file, 'Service')
}

function parseCommand (file: UnitFile): string[] {
  return splitCommandLine(effectiveValues([serviceSection(file)], 'ExecStart').at(-1) ?? '')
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

/** Substitutes environment variables as systemd does: `$NAME` yields any number of arguments, and `${NAME}` text. */
export function expandVariables (command: readonly string[], environment: NodeJS.ProcessEnv): string[] {
  return command.flatMap(arg => {
    if (/^\$\w+$/.test(arg)) return splitCommandLine(environment[arg.slice(1)] ?? '')
    return arg.replace(/\$\{(\w+)\}/g, (_, name: string) => environment[name] ?? '')
  })
}

/**
 * Returns the text of a k0s unit with the built-in join API enabled or disabled. Other components are unaffected.
 * @returns undefined if editing the text cannot achieve that, for example because it runs a wrapper script
 */
export function setJoinApiEnabled (
  { file, environment }: Pick<K0sUnit, 'file' | 'environment'>, enabled: boolean
): string | undefined {
  function hasDesiredState (text: string): boolean {
    const command = expandVariables(parseCommand({ ...file, text }), environment)
    return isJoinApiEnabled(command) === enabled
  }
  if (hasDesiredState(file.text)) return file.text
  const text = file.text.replace(EXEC_START, enabled ? removeDisableFlag : addDisableFlag)
  return hasDesiredState(text) ? text : undefined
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
