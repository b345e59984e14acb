/**
 * Renews the CAs of a standalone member, and shares renewed ones through etcd. Any client can write that key, so its
 * value counts only if the etcd CA's key has signed it, and only ever extends a CA that the member already has.
 */
import { existsSync } from 'node:fs'
import { formatExpiry } from '../../lib/duration.ts'
import { RefusedError, UsageError } from '../../lib/errors.ts'
import { isOutcomeUnknown, ok } from '../../lib/etcd.ts'
import type { EtcdResult, Store } from '../../lib/etcd.ts'
import { jsonParser, STRINGS, TEXT } from '../../lib/json.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { formatName, isSameCa } from '../../pki/authority.ts'
import { MEMBER_PROFILE, reissueCa } from '../../pki/certificates.ts'
import { parseBundle } from '../../pki/pem.ts'
import { storeRenewedCas } from '../../pki/trust/member-store.ts'
import { readOfferedCas } from '../../pki/trust/pki-dir.ts'
import type { OfferedCa } from '../../pki/trust/pki-dir.ts'
import { hasRotationRecord } from '../../pki/trust/rotation-record.ts'
import { defineStatement } from '../../pki/trust/statement.ts'
import { isRetired } from '../../pki/trust/trust.ts'
import type { StoredCa } from '../../pki/trust/trust.ts'
import { expiresAfter, readValidity } from '../../pki/validity.ts'
import { readTrust } from '../state/certificates.ts'
import type { MemberDir } from '../state/directory.ts'
import { withMemberLock } from '../state/member-file.ts'
import { decideRenewal, findForeignCa, findLatestVersion, mergeBundles } from './ca-renewal.ts'
import type { InstalledCa } from './ca-renewal.ts'

const CAS_KEY = 'cas'
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }
/** Any node's sync may write the key at the same time, including that of the node that has renewed. */
const MAX_RETRIES = 3

/** The field in a member's report of its flags that holds its `runningCaExpiry`. */
export const CA_EXPIRY_FIELD = 'ca-expiry'

const RENEWED_CAS = defineStatement('lockkeeper CAs v1', (certs: readonly string[]) => [certs])

const parseRecord = jsonParser({
  type: 'object', properties: { certs: STRINGS, signature: TEXT }, required: ['certs', 'signature']
})

/** One of a member's CAs. The cluster CA issues the certificates of the join API. */
interface MemberCa extends InstalledCa {
  readonly name: 'etcd CA' | 'cluster CA'
}

/**
 * Lists a member's current CAs.
 * @throws PkiError if a file cannot be read
 */
export async function readMemberCas (memberDir: MemberDir): Promise<MemberCa[]> {
  const { ca, clusterCa } = await readTrust(memberDir)
  const cas: MemberCa[] = [
    { name: 'etcd CA', cert: ca?.cert ?? '', key: ca?.key, usages: MEMBER_PROFILE.usages },
    { name: 'cluster CA', cert: clusterCa?.cert ?? '', key: clusterCa?.key, usages: ['server'] }
  ]
  return cas.filter(({ cert }) => parseBundle(cert).length > 0)
}

/** Returns the RFC 3339 time at which the first of a member's CAs expires, or undefined if none can be read. */
export async function readCaExpiry (memberDir: MemberDir): Promise<string | undefined> {
  const cas = await readMemberCas(memberDir).catch(() => [])
  const expiryMs = Math.min(...cas.map(({ cert }) => readValidity(cert).notAfterMs))
  return cas.length === 0 ? undefined : new Date(expiryMs).toISOString()
}

/** Names a CA by its role and its subject, as in `etcd CA "CN=etcd-ca"`. */
function formatCa ({ name, cert }: { readonly name: string, readonly cert: string }): string {
  return `${name} "${formatName(parseBundle(cert)[0]?.subject)}"`
}

/** Says when a CA expires, or has expired. The caller puts "the" in front. */
export function describeCaExpiry (ca: { readonly name: string, readonly cert: string }, nowMs: number): string {
  const { notAfterMs } = readValidity(ca.cert)
  const expiry = formatExpiry(new Date(notAfterMs).toISOString(), nowMs)
  return `${formatCa(ca)} ${notAfterMs < nowMs ? 'expired' : 'expires'} on ${expiry}`
}

/**
 * Renews a member's CAs on its own disk. Changes nothing unless all of them can be renewed or kept. Idempotent.
 * @param offered the files in `--pki-dir`, if that is given
 * @param tryCa rejects unless etcd works with a CA from those files
 * @throws RefusedError with the code `CaNotRenewable`
 */
export async function renewCas (
  memberDir: MemberDir, offered: readonly OfferedCa[] | undefined, tryCa: (ca: StoredCa) => Promise<void>
): Promise<void> {
  if (hasRotationRecord(memberDir)) {
    throw new RefusedError('cannot renew the CA: it is being rotated', {
      code: 'CaNotRenewable', hint: 'To see what is left to do, run `lockkeeper status`'
    })
  }
  const cas = await readMemberCas(memberDir)
  const foreign = findForeignCa(cas, offered ?? [])
  if (foreign !== undefined) {
    throw new RefusedError(`cannot renew the CA: ${foreign.file} has another key or subject than the ` +
      cas.map(formatCa).join(' and the '),
    { code: 'CaNotRenewable', hint: 'To replace a CA, use `lockkeeper cert rotate-ca`' })
  }
  const renewed: string[] = []
  for (const ca of cas) {
    const renewal = decideRenewal(ca, offered, Date.now())
    if (renewal.kind === 'refuse') {
      throw new RefusedError(`cannot renew the ${formatCa(ca)}: ${renewal.cause}`, { code: 'CaNotRenewable' })
    }
    if (renewal.kind === 'install') {
      await tryCa({ cert: renewal.cert, key: ca.key })
      renewed.push(renewal.cert)
    }
    if (renewal.kind !== 'reissue') continue
    const reissued = await reissueCa({ cert: ca.cert, key: renewal.key })
    renewed.push(mergeBundles([reissued, ca.cert]))
  }
  await installLaterVersions(memberDir, renewed)
}

/** Reads the CAs in the `--pki-dir` of a bootstrap that is repeated. The operator may have deleted it since. */
export async function readCasIfPresent (pkiDir: string | undefined): Promise<OfferedCa[]> {
  return pkiDir === undefined || !existsSync(pkiDir) ? [] : readOfferedCas(pkiDir)
}

/**
 * Checks that an existing member has the CAs in `--pki-dir`, later versions or their replacements, because that option
 * changes nothing.
 * @throws UsageError otherwise
 */
export async function requireCasInstalled (memberDir: MemberDir, given: readonly OfferedCa[]): Promise<void> {
  const trust = await readTrust(memberDir)
  const offered = given.filter(({ bundle }) => !parseBundle(bundle).some(cert => isRetired(trust, String(cert))))
  const cas = await readMemberCas(memberDir)
  const problem = '--pki-dir applies only to a new cluster'
  const foreign = findForeignCa(cas, offered)
  if (foreign !== undefined) {
    throw new UsageError(`${problem}, and ${foreign.file} is not a CA of this one`, { hint: 'Omit it' })
  }
  const isRenewed = cas.some(({ cert }) =>
    offered.some(({ bundle }) => expiresAfter(findLatestVersion(cert, bundle) ?? cert, cert)))
  if (isRenewed) {
    throw new UsageError(problem, { hint: 'To install the renewed CA, pass it to `lockkeeper cert renew-ca`' })
  }
}

/** Replaces each of the member's copies of a CA for which `bundles` have a version that expires later. */
async function installLaterVersions (memberDir: MemberDir, bundles: readonly string[]): Promise<void> {
  const findLater = (cert = ''): string | undefined =>
    bundles.find(bundle => isSameCa(bundle, cert) && expiresAfter(bundle, cert))
  await withMemberLock(memberDir, async update => {
    await storeRenewedCas(memberDir, findLater)
    await update(member => {
      const ca = findLater(member?.server?.ca)
      if (member?.server === undefined || ca === undefined) return undefined
      return { ...member, server: { ...member.server, ca } }
    })
  })
}

/**
 * Installs the CAs that another node has renewed, and publishes those that this one has. Idempotent.
 * @returns true if etcd now has no older version than this member. That needs quorum only after a renewal.
 */
export async function syncCas (
  memberDir: MemberDir, store: Store, retries = MAX_RETRIES
): Promise<EtcdResult<boolean>> {
  // The nodes then sign with different keys, and would overwrite each other's value.
  if (hasRotationRecord(memberDir)) return ok(false)
  const read = await store.readLocal([{ op: 'get', key: CAS_KEY }], CALL_OPTIONS)
  if (!read.ok) return read
  const pair = read.value.reads[0]?.[0]
  const etcdCa = (await readMemberCas(memberDir)).find(({ name }) => name === 'etcd CA')
  const record = parseRecord(pair?.value ?? '')
  const isAuthentic = record !== undefined && etcdCa !== undefined &&
    RENEWED_CAS.verify(record.certs, record.signature, etcdCa.cert)
  const published = isAuthentic ? record.certs : []
  await installLaterVersions(memberDir, published)

  const certs = (await readMemberCas(memberDir)).map(({ cert }) => cert)
  const isPublished = (cert: string): boolean =>
    published.some(other => isSameCa(other, cert) && !expiresAfter(cert, other))
  if (certs.every(isPublished)) return ok(true)
  if (etcdCa?.key === undefined) return ok(false)
  const value = JSON.stringify({ certs, signature: RENEWED_CAS.sign(certs, etcdCa.key) })
  const written = await store.txn({
    compare: [{ key: CAS_KEY, modRevision: pair?.modRevision ?? 0n }],
    success: [{ op: 'put', key: CAS_KEY, value }]
  }, CALL_OPTIONS)
  if (written.ok && written.value.succeeded) return ok(true)
  if (written.ok) return retries === 0 ? ok(false) : syncCas(memberDir, store, retries - 1)
  // The write may have been applied. Look only once, because without quorum each attempt takes the whole timeout.
  return retries > 0 && isOutcomeUnknown(written.failure) ? syncCas(memberDir, store, 0) : written
}
