/** Certificates and keys on disk. Files are written atomically; only the owner can read keys. */
import { createPrivateKey } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { mkdir, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { parseBundle } from './authority.ts'
import { validateKeyPair } from './certificates.ts'
import type { CertifiedKey } from './certificates.ts'

const KEY_MODE = 0o600
const CERT_MODE = 0o644
const DIR_MODE = 0o700

/** Files that cannot be used or written. The message names them and says what to do. */
export class PkiError extends Error {
  override readonly name = 'PkiError'
}

export interface PairFiles {
  readonly cert: string
  readonly key: string
}

/** @returns the file's text; undefined when there is no such file */
export async function readFileIfExists (path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw new PkiError(`${path} cannot be read: ${reasonOf(error)}`)
  }
}

/**
 * Reads a certificate file and its key. The file may be a bundle in any order: the key's certificate is moved to the
 * front, and everything but certificates is dropped, since CA files are sent to joiners.
 * @returns undefined when both are missing
 * @throws PkiError when only one is missing, or they do not belong together
 */
export async function readPair (files: PairFiles): Promise<CertifiedKey | undefined> {
  const [cert, key] = await Promise.all([readFileIfExists(files.cert), readFileIfExists(files.key)])
  if (cert === undefined && key === undefined) return undefined
  if (cert === undefined || key === undefined) {
    const [there, missing] = cert === undefined ? [files.key, files.cert] : [files.cert, files.key]
    throw new PkiError(`${missing} is missing, but ${there} exists: restore it`)
  }
  const pair = { cert: orderBundle(cert, key), key }
  const why = validateKeyPair(pair)
  if (why !== undefined) throw new PkiError(`${files.cert} and ${files.key}: ${why}`)
  return pair
}

function orderBundle (bundle: string, key: string): string {
  let privateKey: KeyObject
  try {
    privateKey = createPrivateKey(key)
  } catch {
    return bundle // `mismatch` reports the invalid key.
  }
  const certs = parseBundle(bundle)
  // A CA that was renewed with the same key may appear twice.
  const [own] = certs.filter(cert => cert.checkPrivateKey(privateKey))
    .sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo))
  return own === undefined ? bundle : [own, ...certs.filter(cert => cert !== own)].join('')
}

/** Writes the key first: a certificate is useless without it. */
export async function writePair (files: PairFiles, pair: CertifiedKey): Promise<void> {
  await writeSecret(files.key, pair.key)
  await writePublic(files.cert, pair.cert)
}

export async function writeSecret (path: string, text: string): Promise<void> {
  await write(path, text, KEY_MODE)
}

export async function writePublic (path: string, text: string): Promise<void> {
  await write(path, text, CERT_MODE)
}

async function write (path: string, text: string, mode: number): Promise<void> {
  try {
    await mkdir(dirname(path), { recursive: true, mode: DIR_MODE })
    await writeFileAtomic(path, text, { mode })
  } catch (error) {
    throw new PkiError(`${path} cannot be written: ${reasonOf(error)}`)
  }
}

function reasonOf (error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
