/**
 * Renews the CAs of a standalone member, and shares renewed ones through etcd. Any client can write that key, so its
 * value counts only if the etcd CA's key has signed it, and only ever extends a CA that the member already has.
 */
import { existsSync } from 'node:fs'
import { formatExpiry } from '../../lib/duration.ts'
import { RefusedError, UsageError } from '../../lib/errors.ts'
import { ok } from '../../lib/etcd.ts'
import type { EtcdResult, Store } from '../../lib/etcd.ts'
import { jsonParser, STRINGS, TEXT } from '../../lib/json.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { formatName, isSameCa, parseBundle } from '../../pki/authority.ts'
import { MEMBER_PROFILE, reissueCa } from '../../pki/certificates.ts'
import { readFileIfExists, writePublic } from '../../pki/files.ts'
import { expiresAfter, readValidity } from '../../pki/validity.ts'
import { clusterCaFiles } from '../../trust/layout.ts'
import { signFields, verifyFields } from '../fencing/notice.ts'
import type { SignedFields } from '../fencing/notice.ts'
import type { MemberDir } from '../state/directory.ts'
import { readMemberFile, writeMemberFile } from '../state/member-file.ts'
import { isRetiredCa } from '../state/rotation-file.ts'
import { decideRenewal, findForeignCa, findLatestVersion, mergeBundles, readOfferedCas } from './ca-renewal.ts'
import type { InstalledCa, OfferedCa } from './ca-renewal.ts'

const CAS_KEY = 'cas'
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

/** The field in a member's report of its flags that holds its `runningCaExpiry`. */
export const CA_EXPIRY_FIELD = 'ca-expiry'

const parseRecord = jsonParser({
  type: 'object', properties: { certs: STRINGS, signature: TEXT }, required: ['certs', 'signature']
})

/** One of a member's CAs. The cluster CA issues the certificates of the join API. */
export interface MemberCa extends Omit<InstalledCa, 'key'> {
  readonly name: 'etcd CA' | 'cluster CA'
  /** The file exists only if the member has the CA keys. */
  readonly keyFile: string
}

/**
 * Reads a member's CA certificates. A member without the CA keys has the cluster CA only in its state file.
 * @throws PkiError if a file cannot be read
 */
export async function readMemberCas (memberDir: MemberDir): Promise<MemberCa[]> {
  const etcd = memberDir.caFiles
  const cluster = clusterCaFiles(memberDir.clusterPkiDir)
  const etcdCert = await readFileIfExists(etcd.cert)
  const clusterCert = await readFileIfExists(cluster.cert) ?? (await readMemberFile(memberDir))?.server?.ca
  const cas: MemberCa[] = [
    { name: 'etcd CA', cert: etcdCert ?? '', keyFile: etcd.key, usages: MEMBER_PROFILE.usages },
    { name: 'cluster CA', cert: clusterCert ?? '', keyFile: cluster.key, usages: ['server'] }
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
 * @throws RefusedError with the code `CaNotRenewable`
 */
export async function renewCas (memberDir: MemberDir, offered: readonly OfferedCa[] | undefined): Promise<void> {
  if (existsSync(memberDir.rotationFile)) {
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
    const renewal = decideRenewal({ ...ca, key: await readFileIfExists(ca.keyFile) }, offered, Date.now())
    if (renewal.kind === 'refuse') {
      throw new RefusedError(`cannot renew the ${formatCa(ca)}: ${renewal.cause}`, { code: 'CaNotRenewable' })
    }
    if (renewal.kind === 'install') renewed.push(renewal.cert)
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
  const member = await readMemberFile(memberDir)
  const offered = given.filter(({ bundle }) => !parseBundle(bundle).some(cert => isRetiredCa(member, String(cert))))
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
  for (const { cert: file } of [memberDir.caFiles, clusterCaFiles(memberDir.clusterPkiDir)]) {
    const later = findLater(await readFileIfExists(file))
    if (later !== undefined) await writePublic(file, later)
  }
  const member = await readMemberFile(memberDir)
  const ca = findLater(member?.server?.ca)
  if (member?.server === undefined || ca === undefined) return
  await writeMemberFile(memberDir, { ...member, server: { ...member.server, ca } })
}

/**
 * Installs the CAs that another node has renewed, and publishes those that this one has. Idempotent.
 * @returns true if etcd now has no older version than this member. That needs quorum only after a renewal.
 */
export async function syncCas (memberDir: MemberDir, store: Store): Promise<EtcdResult<boolean>> {
  // The CA files then have the old CAs too, which must not reach a node that has finished.
  if (existsSync(memberDir.rotationFile)) return ok(false)
  const read = await store.readLocal([{ op: 'get', key: CAS_KEY }], CALL_OPTIONS)
  if (!read.ok) return read
  const pair = read.value.reads[0]?.[0]
  const etcdCa = (await readMemberCas(memberDir)).find(({ name }) => name === 'etcd CA')
  const record = parseRecord(pair?.value ?? '')
  const isAuthentic = record !== undefined && etcdCa !== undefined &&
    verifyFields(listFields(record.certs), record.signature, etcdCa.cert)
  const published = isAuthentic ? record.certs : []
  await installLaterVersions(memberDir, published)

  const certs = (await readMemberCas(memberDir)).map(({ cert }) => cert)
  const isPublished = (cert: string): boolean =>
    published.some(other => isSameCa(other, cert) && !expiresAfter(cert, other))
  if (certs.every(isPublished)) return ok(true)
  const caKey = await readFileIfExists(memberDir.caFiles.key)
  if (caKey === undefined) return ok(false)
  const value = JSON.stringify({ certs, signature: signFields(listFields(certs), caKey) })
  const written = await store.txn({
    compare: [{ key: CAS_KEY, modRevision: pair?.modRevision ?? 0n }],
    success: [{ op: 'put', key: CAS_KEY, value }]
  }, CALL_OPTIONS)
  return written.ok ? ok(written.value.succeeded) : written
}

function listFields (certs: readonly string[]): SignedFields {
  return ['lockkeeper CAs v1', certs]
}
