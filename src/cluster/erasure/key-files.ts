/** Finds the private keys in a member directory by their content, whatever a restore or a rejoin has named them. */
import { createHash, createPublicKey } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { ignoreNotFound } from '../../lib/errors.ts'
import { RESTORE_RECORD_FILE } from '../../member/fencing/restore-record.ts'
import type { MemberDir } from '../../member/state/directory.ts'

/** Also matches a key in a JSON string, and one that is truncated. */
const PEM_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*(?:-----END [A-Z ]*PRIVATE KEY-----)?/g

export interface StateFile {
  readonly path: string
  readonly text: string
  /** True if a restore has staged it, or has set it aside. Other files may be the operator's. */
  readonly isFromRestore: boolean
}

/** Returns the PEM private keys in a text, which may be JSON. */
export function findKeys (text: string): string[] {
  return (text.match(PEM_KEY) ?? []).map(unescapeLineBreaks)
}

/** Returns a text without the selected keys. */
export function withoutKeys (text: string, isSelected: (key: string) => boolean): string {
  return text.replace(PEM_KEY, match => isSelected(unescapeLineBreaks(match)) ? '' : match)
}

function unescapeLineBreaks (text: string): string {
  return text.replace(/(\\[rn])+/g, '\n')
}

/** Returns the fingerprint that a certificate for a PEM key has, or undefined if the key cannot be parsed. */
export function keyFingerprint (key: string): string | undefined {
  try {
    return createHash('sha256').update(createPublicKey(key).export({ type: 'spki', format: 'der' })).digest('hex')
  } catch {
    return undefined
  }
}

/** Reads the files to which Lockkeeper may have written keys. Skips etcd's data, whose values may be keys too. */
export async function readStateFiles (memberDir: MemberDir): Promise<StateFile[]> {
  const files: StateFile[] = []
  for (const directory of [memberDir.path, ...await listRestoreDirs(memberDir)]) {
    const records = (await list(directory, 'isFile')).filter(path => basename(path).startsWith(RESTORE_RECORD_FILE))
    const pki = await list(join(directory, 'pki'), 'isFile', { recursive: true })
    for (const path of [...records, ...pki]) {
      files.push({ path, text: await readFile(path, 'utf8'), isFromRestore: directory !== memberDir.path })
    }
  }
  return files
}

/** Lists the directories in which a restore keeps a member's state. */
async function listRestoreDirs (memberDir: MemberDir): Promise<string[]> {
  const stagingDir = memberDir.restoreStagingDir().path
  const besideData = await list(memberDir.join('etcd'), 'isDirectory')
  const setAside = besideData.filter(path => basename(path).startsWith('state.aside-'))
  return [stagingDir, ...await list(stagingDir, 'isDirectory'), ...setAside]
}

/** Returns the paths of the entries of one kind. Omits symlinks, because erasing one would erase no key. */
async function list (directory: string, kind: 'isFile' | 'isDirectory', { recursive = false } = {}): Promise<string[]> {
  const entries = await readdir(directory, { recursive, withFileTypes: true }).catch(ignoreNotFound) ?? []
  return entries.filter(entry => entry[kind]()).map(({ parentPath, name }) => join(parentPath, name))
}
