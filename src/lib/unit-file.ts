/** Reads systemd unit files and their drop-ins from disk. See systemd.unit(5) and systemd.syntax(7). */
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreNotFound, UsageError } from './errors.ts'

/** The directory for the administrator's units, which override those from packages. */
export const UNIT_DIR = '/etc/systemd/system'

/** Highest precedence first. */
const SEARCH_PATH = [
  UNIT_DIR, '/run/systemd/system', '/usr/local/lib/systemd/system', '/usr/lib/systemd/system', '/lib/systemd/system'
]
const ARGUMENT = /(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\\.|[^\s"'\\])+/g
const QUOTED_OR_ESCAPED = /\\.|"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'/g

export interface UnitFile {
  readonly path: string
  readonly text: string
}

/** Returns a service's unit file, or undefined if there is none. A masked unit has empty text. */
export async function readUnitFile (name: string, searchPath = SEARCH_PATH): Promise<UnitFile | undefined> {
  return (await readExisting(searchPath.map(directory => join(directory, `${name}.service`))))[0]
}

/** Returns a service's drop-ins in the order that systemd applies them. The unit itself need not exist. */
export async function readDropIns (name: string, searchPath = SEARCH_PATH): Promise<UnitFile[]> {
  const paths = new Map<string, string>()
  for (const directory of [`${name}.service.d`, 'service.d'].flatMap(dir => searchPath.map(root => join(root, dir)))) {
    for (const file of await readdir(directory).catch(ignoreNotFound) ?? []) {
      if (/^[^.].*\.conf$/.test(file) && !paths.has(file)) paths.set(file, join(directory, file))
    }
  }
  return readExisting([...paths].sort(([a], [b]) => a < b ? -1 : 1).map(([, path]) => path))
}

async function readExisting (paths: readonly string[]): Promise<UnitFile[]> {
  const files = await Promise.all(paths.map(async path => {
    const text = await readFile(path, 'utf8').catch(ignoreNotFound)
    return text === undefined ? [] : [{ path, text }]
  }))
  return files.flat()
}

/** Returns every value that is assigned to a directive, including the empty values that reset a list. */
export function listAssignments (text: string, directive: string): string[] {
  return splitLines(text, ' ').flatMap(line => {
    const [, name, value = ''] = /^(\w+)\s*=(.*)$/.exec(line.trim()) ?? []
    return name === directive ? [value.trim()] : []
  })
}

/** Splits text into lines, after removing the comments and joining each continuation line with `separator`. */
function splitLines (text: string, separator: string): string[] {
  return text.replace(/^[ \t]*[#;].*\r?\n?/gm, '').replace(/\\\r?\n/g, separator).split('\n')
}

/** Returns the values of a list directive, such as ExecStart, that remain after the last reset. */
export function effectiveValues (files: readonly UnitFile[], directive: string): string[] {
  const values = files.flatMap(({ text }) => listAssignments(text, directive))
  return values.slice(values.lastIndexOf('') + 1)
}

/** Returns a file with only the lines of one section. systemd ignores a directive that is in another, or in none. */
export function selectSection ({ path, text }: UnitFile, section: string): UnitFile {
  const parts = text.split(/^[ \t]*(?=\[[\w-]+\][ \t\r]*$)/m)
  return { path, text: parts.filter(part => part.startsWith(`[${section}]`)).join('') }
}

/**
 * Returns the variables that a unit's files set. As in systemd, EnvironmentFile= takes precedence over Environment=.
 * An environment file that cannot be read sets none.
 */
export async function readEnvironment (files: readonly UnitFile[]): Promise<Record<string, string>> {
  const assignments = effectiveValues(files, 'Environment').flatMap(splitCommandLine)
  for (const path of effectiveValues(files, 'EnvironmentFile')) {
    const text = await readFile(path.replace(/^-/, ''), 'utf8').catch(() => '')
    assignments.push(...splitLines(text, ''))
  }
  const unsetNames = effectiveValues(files, 'UnsetEnvironment').flatMap(splitCommandLine)
  return Object.fromEntries(assignments.flatMap(assignment => {
    const [, name, , value = ''] = /^(\w+)\s*=\s*(?!\s)(["']?)(.*)\2$/.exec(assignment.trim()) ?? []
    return name === undefined || unsetNames.includes(name) ? [] : [[name, value]]
  }))
}

/** Reports whether ProtectSystem= keeps a service from writing to a directory in /etc. See systemd.exec(5). */
export function protectsEtcDirectory (files: readonly UnitFile[], directory: string): boolean {
  const isEtcProtected = ['full', 'strict'].includes(effectiveValues(files, 'ProtectSystem').at(-1) ?? '')
  const exceptions = effectiveValues(files, 'ReadWritePaths').flatMap(splitCommandLine)
  const isExcepted = exceptions.some(path => join(directory, '/').startsWith(join(path.replace(/^[+-]+/, ''), '/')))
  return isEtcProtected && !isExcepted
}

/**
 * Quotes a path for a directive such as ReadWritePaths=, which expands `%` specifiers but not `$` variables.
 * @throws UsageError if the path has a line break or a control character, for which such a directive has no escape
 */
export function quotePath (path: string): string {
  if (/[\p{Cc}\p{Zl}\p{Zp}]/u.test(path)) {
    throw new UsageError(`cannot use ${JSON.stringify(path)} in a unit`,
      { hint: 'Choose a path without control characters' })
  }
  const text = path.replaceAll('%', '%%')
  return /^[^\s"'\\;]+$/.test(text) ? text : `"${text.replace(/["\\]/g, '\\$&')}"`
}

/** Splits a systemd command line into arguments. Variables and specifiers are not expanded. */
export function splitCommandLine (line: string): string[] {
  return (line.match(ARGUMENT) ?? []).map(arg => arg
    .replace(QUOTED_OR_ESCAPED, (escape, double?: string, single?: string) => double ?? single ?? escape)
    .replace(/\\(x[\da-f]{2}|.)/gi, (_, code: string) =>
      code.length === 1 ? code : String.fromCharCode(parseInt(code.slice(1), 16)))
    .replace(/([%$])\1/g, '$1'))
}
