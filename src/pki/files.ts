/** Certificates and keys on disk. Files are written atomically; only the owner can read keys. */
import { createPrivateKey } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { dirname } from 'node:path'
import * as durable from '../lib/durable.ts'
import { errorMessage, hasErrorCode, LockkeeperError } from '../lib/errors.ts'
import type { LockkeeperErrorOptions } from '../lib/errors.ts'
import { readTextFile } from '../lib/text-file.ts'
import type { CertifiedKey } from './certificates.ts'
import { validateKeyPair } from './key-pair.ts'
import { parseBundle } from './pem.ts'

const KEY_MODE = 0o600
const CERT_MODE = 0o644
const DIR_MODE = 0o700

/** A certificate or key file is invalid, or cannot be read or written. */
export class PkiError extends LockkeeperError {
  override readonly name = 'PkiError'

  constructor (message: string, options?: LockkeeperErrorOptions) {
    super(message, { ...options, code: 'PkiUnusable' })
  }
}

/** The paths of a PEM certificate and its private key. */
export interface KeyPairPaths {
  readonly cert: string
  readonly key: string
}

/**
 * Reads a text file, or returns undefined if it does not exist.
 * @throws PkiError for any other failure
 */
export async function readFileIfExists (path: string): Promise<string | undefined> {
  try {
    return await readTextFile(path)
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return undefined
    throw new PkiError(`cannot read ${path}: ${errorMessage(error)}`, { cause: error })
  }
}

/**
 * Reads a certificate file and its key. The file may be a bundle in any order: the certificate that matches the key is
 * moved to the front. Anything other than certificates is dropped, because CA files are sent to joiners.
 * @returns undefined if both files are missing
 * @throws PkiError if only one file is missing, or the key does not match the certificate
 */
export async function readPair (files: KeyPairPaths): Promise<CertifiedKey | undefined> {
  const [cert, key] = await Promise.all([readFileIfExists(files.cert), readFileIfExists(files.key)])
  if (cert === undefined && key === undefined) return undefined
  if (cert === undefined || key === undefined) {
    const [present, missing] = cert === undefined ? [files.key, files.cert] : [files.cert, files.key]
    throw new PkiError(`${missing} is missing, but ${present} exists`, { hint: 'Restore the missing file' })
  }
  const pair = { cert: orderBundle(cert, key), key }
  const problem = validateKeyPair(pair)
  if (problem !== undefined) throw new PkiError(`cannot use ${files.cert} and ${files.key}: ${problem}`)
  return pair
}

function orderBundle (bundle: string, key: string): string {
  let privateKey: KeyObject
  try {
    privateKey = createPrivateKey(key)
  } catch {
    return bundle // `validateKeyPair` reports the invalid key.
  }
  const certs = parseBundle(bundle)
  // A CA that was renewed with the same key may appear twice.
  const [matching] = certs.filter(cert => cert.checkPrivateKey(privateKey))
    .sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo))
  return matching === undefined ? bundle : [matching, ...certs.filter(cert => cert !== matching)].join('')
}

/** Writes a key and then its certificate, so that a crash never leaves a certificate without a key. */
export async function writePair (files: KeyPairPaths, pair: CertifiedKey): Promise<void> {
  await writeSecret(files.key, pair.key)
  await writePublic(files.cert, pair.cert)
}

/** Atomically writes a file with mode 0600, creating its directory if needed. */
export async function writeSecret (path: string, text: string): Promise<void> {
  await write(path, text, KEY_MODE)
}

/** Atomically writes a file with mode 0644, creating its directory if needed. */
export async function writePublic (path: string, text: string): Promise<void> {
  await write(path, text, CERT_MODE)
}

async function write (path: string, text: string, mode: number): Promise<void> {
  try {
    await durable.mkdir(dirname(path), DIR_MODE)
    await durable.writeFile(path, text, mode)
  } catch (error) {
    throw new PkiError(`cannot write ${path}: ${errorMessage(error)}`, { cause: error })
  }
}
