/**
 * Tokens that are made before their cluster. They wait beside its CAs, with their secrets hashed, until the bootstrap
 * stores them in etcd. Nothing reads the file after that, so it cannot bring back a token that was revoked.
 */
import { join } from 'node:path'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { createTokenRecord, TOKEN_RECORD } from '../../api/tokens/record.ts'
import type { TokenSpec } from '../../api/tokens/store.ts'
import { formatToken, generateToken } from '../../api/tokens/token.ts'
import { systemClock } from '../../lib/clock.ts'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { BOOLEAN, jsonParser, STRING } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { urlHost } from '../../lib/net.ts'
import { poll } from '../../lib/poll.ts'
import { validateNameConstraints } from '../../pki/authority.ts'
import { fingerprint } from '../../pki/certificates.ts'
import { readFileIfExists, writeSecret } from '../../pki/files.ts'
import { ensureClusterCas } from '../../pki/trust/pki-dir.ts'
import { CLOCK_SKEW_MS } from '../../pki/validity.ts'
import type { BootstrapWindow } from './election/rules.ts'

const LOCK_POLLING = { intervalMs: 100, timeoutMs: 30_000 }

/** Covers the time from rendering the hosts' user-data to their first boot. */
export const DEFAULT_BOOTSTRAP_FOR_MS = 2 * 3_600_000

const TIMESTAMP = { type: 'string', format: 'date-time', maxLength: 64 } as const
const PRE_SHARED_FILE = {
  type: 'object',
  properties: {
    /** The server that the tokens name. */
    externalUrl: STRING,
    /** Identifies the cluster CA that the tokens contain. */
    caFingerprint: STRING,
    /** When the permission to create a cluster was given, and when it ends. */
    bootstrap: {
      type: 'object', properties: { grantedAt: TIMESTAMP, expiresAt: TIMESTAMP }, required: ['grantedAt', 'expiresAt']
    },
    tokens: {
      type: 'array',
      items: { type: 'object', properties: { record: TOKEN_RECORD, caKeys: BOOLEAN }, required: ['record', 'caKeys'] }
    }
  },
  required: ['externalUrl', 'caFingerprint', 'tokens']
} as const

export type PreSharedFile = FromSchema<typeof PRE_SHARED_FILE>
export type PreSharedToken = PreSharedFile['tokens'][number]

const parseFile: (text: string) => PreSharedFile | undefined = jsonParser(PRE_SHARED_FILE)

/** Returns the path of the file with a directory's pre-shared tokens. */
export function preSharedPath (pkiDir: string): string {
  return join(pkiDir, 'pre-shared-tokens.json')
}

/**
 * Reads a directory's pre-shared tokens. Returns undefined if it has none.
 * @throws UsageError if the file is malformed
 */
export async function readPreShared (pkiDir: string): Promise<PreSharedFile | undefined> {
  const path = preSharedPath(pkiDir)
  const text = await readFileIfExists(path)
  if (text === undefined) return undefined
  const file = parseFile(text)
  if (file !== undefined) return file
  throw new UsageError(`cannot use ${path}: it is malformed`,
    { hint: 'Copy it again, or delete it and create new tokens' })
}

/** Returns the tokens that have not expired. */
export function listUnexpired ({ tokens }: PreSharedFile, nowMs: number): PreSharedToken[] {
  return tokens.filter(({ record: { expiresAt } }) => expiresAt === undefined || Date.parse(expiresAt) > nowMs)
}

/**
 * Returns the time in which a directory may create a cluster. One without a deadline may do so until its last token
 * expires, and never on the strength of a token that lasts forever.
 */
export function toBootstrapWindow ({ bootstrap, tokens }: PreSharedFile): BootstrapWindow {
  const grants = bootstrap === undefined
    ? tokens.map(({ record: { createdAt, expiresAt } }) => ({ grantedAt: createdAt, expiresAt }))
    : [bootstrap]
  const listTimes = (field: 'grantedAt' | 'expiresAt'): number[] =>
    grants.map(grant => Date.parse(grant[field] ?? '')).filter(timeMs => !Number.isNaN(timeMs))
  const grantTimesMs = listTimes('grantedAt')
  const expiryTimesMs = listTimes('expiresAt')
  if (grantTimesMs.length === 0 || expiryTimesMs.length === 0) return { opensAtMs: 0, closesAtMs: 0 }
  return { opensAtMs: Math.min(...grantTimesMs) - CLOCK_SKEW_MS, closesAtMs: Math.max(...expiryTimesMs) }
}

/**
 * Adds a token to a directory, and first creates the CAs that it lacks. Several processes may do so at once.
 * @param bootstrapForMs sets a new deadline for creating the cluster. By default, a directory keeps its deadline for as
 *   long as it has a valid token.
 * @throws UsageError if the directory has tokens for another URL or CA, or its CA may not certify the URL's host
 * @throws PkiError if a file is unusable
 */
export async function createPreShared (
  pkiDir: string, externalUrl: string, spec: TokenSpec, bootstrapForMs?: number
): Promise<JoinToken & { readonly window: BootstrapWindow }> {
  const release = await lockDirectory(pkiDir)
  try {
    const existing = await readPreShared(pkiDir)
    const earlier = existing === undefined ? [] : listUnexpired(existing, Date.now())
    const { cert: ca } = await ensureClusterCas(pkiDir)
    const nameError = validateNameConstraints(ca, urlHost(externalUrl), '--external-url')
    if (nameError !== undefined) throw new UsageError(`cannot use the cluster CA in ${pkiDir}: ${nameError}`)
    if (existing !== undefined && earlier.length > 0) requireMatchingTokens(pkiDir, existing, externalUrl, ca)

    const parts = generateToken()
    const token = { record: createTokenRecord(parts, spec, systemClock), caKeys: spec.caKeys === true }
    const kept = bootstrapForMs === undefined && earlier.length > 0 ? existing?.bootstrap : undefined
    const bootstrap = kept ?? grantBootstrap(bootstrapForMs ?? DEFAULT_BOOTSTRAP_FOR_MS)
    const file: PreSharedFile = { externalUrl, caFingerprint: fingerprint(ca), bootstrap, tokens: [...earlier, token] }
    await writeSecret(preSharedPath(pkiDir), `${JSON.stringify(file, undefined, 2)}\n`)
    return { server: externalUrl, ca, bearer: formatToken(parts), window: toBootstrapWindow(file) }
  } finally {
    release()
  }
}

function grantBootstrap (durationMs: number): PreSharedFile['bootstrap'] {
  const nowMs = Date.now()
  return { grantedAt: new Date(nowMs).toISOString(), expiresAt: new Date(nowMs + durationMs).toISOString() }
}

/**
 * Checks that the tokens would lead their joiners to a cluster with this URL and cluster CA.
 * @throws UsageError otherwise
 */
export function requireMatchingTokens (pkiDir: string, file: PreSharedFile, externalUrl: string, ca: string): void {
  const tokens = `the tokens in ${preSharedPath(pkiDir)}`
  const startOver = 'delete that file and create new tokens'
  if (file.externalUrl !== externalUrl) {
    throw new UsageError(`${tokens} are for ${file.externalUrl}, not ${externalUrl}`,
      { hint: `Use that URL, or ${startOver}` })
  }
  if (file.caFingerprint !== fingerprint(ca)) {
    throw new UsageError(`${tokens} are for another cluster CA`, { hint: `Copy the whole directory, or ${startOver}` })
  }
}

async function lockDirectory (pkiDir: string): Promise<() => void> {
  await durable.mkdir(pkiDir, 0o700)
  const release = await poll(async () => tryLockDirectory(pkiDir), Boolean, LOCK_POLLING)
  if (release === undefined) {
    throw new LockkeeperError(`another process is using ${pkiDir}`, { hint: 'Wait for it to finish' })
  }
  return release
}
