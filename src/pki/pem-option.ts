/** A library's option for a certificate or key: PEM, as in `node:tls`, or a path, as on the command line. */
import { resolve } from 'node:path'
import { errorMessage, UsageError } from '../lib/errors.ts'
import { readTextFile } from '../lib/text-file.ts'
import { parseBundle } from './pem.ts'

export type PemSource = { readonly text: string } | { readonly path: string }

const MAX_LENGTH = 1024 * 1024
/** A longer string, or one of several lines, is more likely a damaged key. An error must not quote that. */
const PLAUSIBLE_PATH = /^.{1,512}$/

/** Tells PEM from a path. */
export function asPemSource (value: unknown): PemSource {
  const text = value instanceof Uint8Array ? Buffer.from(value).toString() : value
  if (typeof text === 'string' && text.includes('-----BEGIN ') && text.length <= MAX_LENGTH) return { text }
  if (typeof value === 'string' && PLAUSIBLE_PATH.test(value)) return { path: resolve(value) }
  throw new TypeError('Expected PEM of up to 1 MiB, or the path of a file')
}

/**
 * Returns the text of an option.
 * @throws UsageError if its file cannot be read
 */
export async function readPemSource (option: string, source: PemSource): Promise<string> {
  if ('text' in source) return source.text
  try {
    return await readTextFile(source.path)
  } catch (cause) {
    throw new UsageError(`cannot read ${option}: ${errorMessage(cause)}`, { cause })
  }
}

/**
 * Like {@link readPemSource}, for a bundle of CAs.
 * @throws UsageError if it has no certificate
 */
export async function readCaSource (option: string, source: PemSource): Promise<string> {
  const text = await readPemSource(option, source)
  if (parseBundle(text).length > 0) return text
  throw new UsageError(`cannot use ${option}: it has no PEM certificate`)
}
