/**
 * Issues and renews a member's certificates, unless the operator provides them. The key is generated on this host. A
 * member that has the etcd CA key signs the certificate itself, and any other sends a signing request to a server.
 */
import { existsSync } from 'node:fs'
import type { CertificateRequestBody } from '../../api/schemas/schemas.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { certTtlMs, listEtcdSans } from '../../config/settings.ts'
import type { MemberTls } from '../../etcd/flags.ts'
import { errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { poll } from '../../lib/poll.ts'
import type { Result } from '../../lib/result.ts'
import { chainsTo } from '../../pki/authority.ts'
import { createCsr, isValidForHost, PROFILES, renewalCause, validatePeerCertificate } from '../../pki/certificates.ts'
import type { EtcdPort, LeafRequest } from '../../pki/certificates.ts'
import { PkiError, readFileIfExists, readPair, writePair, writePublic } from '../../pki/files.ts'
import type { KeyPairPaths } from '../../pki/files.ts'
import {
  ensureLeaf, findReusableKey, localNames, localPeerNames, readWithNewChain, updateChain
} from '../../pki/leaf.ts'
import { caKeyFile, hasStoredCa, trustedCaFile } from '../../pki/trust/layout.ts'
import { storeCas } from '../../pki/trust/member-store.ts'
import { selectIssuer, selectIssuingBundle } from '../../pki/trust/trust.ts'
import { describeResponse, postCsr } from '../api/client.ts'
import { JoinError } from '../errors.ts'
import type { JoinEventListener } from '../events.ts'
import { assessAddressesLocally, describeUnrecognized, readCertifiedNames } from '../identity/addresses.ts'
import type { CertAddressDecision } from '../identity/rules.ts'
import type { Platform } from '../platform.ts'
import { replaceHint } from '../remedies.ts'
import { findCertificates, readTrust } from '../state/certificates.ts'
import { readClusterCache } from '../state/cluster-cache.ts'
import type { MemberDir } from '../state/directory.ts'
import { memberCredentials, readMemberFile, withMemberLock } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { findPendingLeafKey } from '../state/rotation-file.ts'

/** Signing is retried because a server replica may not yet have seen a member that another replica just admitted. */
const MAX_SIGN_ATTEMPTS = 5
const SIGN_RETRY_DELAY_MS = 1_000
const UNKNOWN_MEMBER_HINT = 'If the servers no longer know this member, as after `etcdutl snapshot restore`, remove ' +
  'it with `lockkeeper member remove`, and rejoin it'

interface CertificateContext {
  readonly platform: Platform
  /** A directory with certificates that the operator provides. */
  readonly certDir?: string | undefined
  readonly onEvent: JoinEventListener
}

type Trigger = 'startup' | 'first-sync' | 'periodic'

/** `assessAddresses`, or `assessAddressesLocally` where the etcd client must not be loaded. */
type AddressAssessor =
  (platform: Platform, member: AdmittedMember) => CertAddressDecision | Promise<CertAddressDecision>

interface RenewalFailure {
  readonly message: string
  /** Whether the current certificate is still valid. */
  readonly isUsable: boolean
}

/**
 * Returns the paths of the member's certificates, after issuing or renewing them if necessary. If that fails, a member
 * that has run before starts with the files it has, and emits a warning. etcd picks up a later renewal.
 * @returns undefined if neither port uses TLS, or the server provided no CA
 * @throws JoinError if the member has no certificate and cannot obtain one
 */
export async function ensureCertificates (
  context: CertificateContext, member: AdmittedMember
): Promise<MemberTls | undefined> {
  const { platform, certDir, onEvent } = context
  const { memberDir } = platform
  if (certDir !== undefined) return findCertificates(certDir)
  const caFile = trustedCaFile(memberDir)
  const usesTls = [member.peerUrl, member.clientUrl].some(url => url.startsWith('https:'))
  const hasCa = usesTls && hasStoredCa(memberDir)
  // Continue if the member has lost a CA file that it used before: the server sends the CA with the new certificate.
  if (!hasCa && member.etcd?.ca !== caFile) return undefined

  const code = 'CertificateRenewalFailed'
  const failure = await renewCertificate(platform, member, 'startup', assessAddressesLocally)
  const peer = memberDir.leafFiles()
  const server = memberDir.leafFiles('client')
  if (failure !== undefined) {
    const remedies = failure.isUsable ? [] : listRemedies(platform, member)
    const message = [failure.message, ...remedies].join('. ')
    const files = [caFile, peer.cert, peer.key, server.cert, server.key]
    const canStart = member.phase !== 'admitted' && files.every(existsSync)
    if (!failure.isUsable && !canStart) throw new JoinError(code, message)
    onEvent({ kind: 'warning', code, message })
  }
  return { ca: caFile, server, peer }
}

/**
 * Issues the member's certificates if they are missing or due for renewal. etcd picks them up at the next handshake.
 * @param trigger at `startup`, the member waits for a server only if it has no usable certificate. The `first-sync`
 *   after a start also requests the names that a server omitted earlier.
 * @returns undefined if the certificates are up to date
 */
export async function renewCertificate (
  platform: Platform, member: AdmittedMember, trigger: Trigger, assess: AddressAssessor
): Promise<RenewalFailure | undefined> {
  const { names, decision } = await choosePeerNames(platform, member, assess)
  const isUrgent = decision.kind === 'add' && decision.isUrgent
  // If the peer certificate cannot be renewed, a second attempt would only wait for the same server.
  const failure = await renewLeaf(platform, member, trigger, { port: 'peer', names, isUrgent }) ??
    await renewLeaf(platform, member, trigger, { port: 'client', names: localNames([]), isUrgent: false })
  if (decision.kind !== 'unrecognized') return failure
  const { message, remediation } = describeUnrecognized(platform, member)
  const refusal = `refusing to add this host's address to the peer certificate. ${message}. ${remediation}`
  if (failure === undefined) return { message: refusal, isUsable: true }
  return { ...failure, message: `${failure.message}\n${refusal}` }
}

/**
 * Chooses the peer certificate's secondary names. Peers check a connection's source address against them, so they are
 * all of this host's addresses, unless the host may be a copy. A renewal then keeps the certificate's names.
 */
async function choosePeerNames (
  platform: Platform, member: AdmittedMember, assess: AddressAssessor
): Promise<{ readonly names: readonly string[], readonly decision: CertAddressDecision }> {
  const local = localPeerNames([])
  const kept = [...local.filter(isLoopback), ...await readCertifiedNames(platform.memberDir.leafFiles().cert)]
  const hasNewName = local.some(name => !kept.includes(name))
  const decision = hasNewName ? await assess(platform, member) : assessAddressesLocally(platform, member)
  // Without a new name, a renewal can only drop addresses that this host no longer has.
  return { names: decision.kind === 'add' || !hasNewName ? local : kept, decision }
}

interface Leaf {
  readonly port: EtcdPort
  /** The secondary names, which a server may omit by policy. */
  readonly names: readonly string[]
  /** Whether a peer rejects this member for lack of one of those names. */
  readonly isUrgent: boolean
}

async function renewLeaf (
  { memberDir, orchestrator }: Platform, member: AdmittedMember, trigger: Trigger, { port, names, isUrgent }: Leaf
): Promise<RenewalFailure | undefined> {
  const leafFiles = memberDir.leafFiles(port)
  const { settings, servers } = await readClusterCache(memberDir)
  const peerHost = urlHost(member.peerUrl)
  const primaryNames = [peerHost]
  if (port === 'client') primaryNames.push(...orchestrator?.serviceNames ?? [], ...listEtcdSans(settings))
  const request = { ...PROFILES[port], names: [...new Set([...names, ...primaryNames])], ttlMs: certTtlMs(settings) }
  const trust = await readTrust(memberDir)
  const caCert = selectIssuingBundle(trust, port)
  const hasOldChain = member.standalone === true && await readWithNewChain(leafFiles.cert, caCert ?? '') !== undefined
  // Best effort: a member starts on a full disk too, and every sync tries again.
  if (hasOldChain) await refreshChain(memberDir, port).catch(() => undefined)
  // A server may override the lifetime, so only an explicit cluster setting shortens a certificate that it signed.
  const hasCaKey = selectIssuer(trust, port) !== undefined
  const expected = hasCaKey || 'cert-ttl' in settings ? request : { names: request.names }
  const isRotating = await findPendingLeafKey(memberDir, port) !== undefined
  const assessed = await assessRenewal(leafFiles, caCert, primaryNames, expected)
  const renewal = isRotating && assessed?.urgency !== 'required' ? ROTATION_RENEWAL : assessed
  if (renewal === undefined) return undefined
  if (!hasCaKey && renewal.urgency !== 'required' && trigger === 'startup') return undefined
  if (!hasCaKey && renewal.urgency === 'optional' && trigger === 'periodic' && !isUrgent) return undefined

  let result: Result
  try {
    result = hasCaKey
      ? await signLocally(memberDir, port, request)
      : await renewThroughServer(memberDir, member, { servers, port, names: request.names, caCert })
  } catch (error) {
    if (!(error instanceof PkiError) && !hasErrorCode(error, 'DataDirLocked')) throw error
    result = { ok: false, message: errorMessage(error) }
  }
  if (renewal.urgency === 'optional') return undefined
  if (result.ok) return findOmittedNames(leafFiles.cert, primaryNames.slice(1))
  const message = `cannot renew ${leafFiles.cert} (${renewal.cause}): ${result.message}` +
    (trust.damage === undefined ? '' : `. Also, ${errorMessage(trust.damage)}`)
  return { message, isUsable: renewal.urgency !== 'required' }
}

/** Gives a port's certificate the chain that the member's present CAs call for. */
async function refreshChain (memberDir: MemberDir, port: EtcdPort): Promise<void> {
  await withMemberLock(memberDir, async () => {
    const caCert = selectIssuingBundle(await readTrust(memberDir), port)
    if (caCert !== undefined) await updateChain(memberDir.leafFiles(port).cert, caCert)
  })
}

async function signLocally (memberDir: MemberDir, port: EtcdPort, request: LeafRequest): Promise<Result> {
  return withMemberLock(memberDir, async () => {
    const signer = selectIssuer(await readTrust(memberDir), port)
    if (signer === undefined) return { ok: false, message: 'the CA key has just been removed' }
    await ensureLeaf(memberDir.leafFiles(port), signer, request, await findPendingLeafKey(memberDir, port))
    return { ok: true }
  })
}

async function findOmittedNames (certFile: string, names: readonly string[]): Promise<RenewalFailure | undefined> {
  const cert = await readFileIfExists(certFile) ?? ''
  const omitted = names.filter(name => !isValidForHost(cert, name))
  if (omitted.length === 0) return undefined
  const message = `the issuer refused to add ${omitted.join(', ')} to ${certFile}. If the setting etcd-san names the ` +
    'host of a server or of another member, correct it. Otherwise rejoin with a token that grants the CA keys'
  return { message, isUsable: true }
}

interface SigningRequest extends Pick<Leaf, 'names' | 'port'> {
  readonly servers: readonly string[]
  /** The PEM bundle to which the certificate must chain. Undefined if the member has lost it. */
  readonly caCert: string | undefined
}

async function renewThroughServer (
  memberDir: MemberDir, member: AdmittedMember, { servers, names, port, caCert }: SigningRequest
): Promise<Result> {
  const files = memberDir.leafFiles(port)
  const previousKey = await readKey(files)
  const reusableKey = caCert === undefined ? undefined : await findReusableKey(files, caCert)
  const { request, key } = await createCsr(names, await findPendingLeafKey(memberDir, port) ?? reusableKey)
  const maxAttempts = member.phase === 'admitted' ? MAX_SIGN_ATTEMPTS : 1
  const result = await requestCertificate(memberCredentials(member, servers), { request, port }, caCert, maxAttempts)
  if (!result.ok) return result

  return withMemberLock(memberDir, async () => {
    // A member that has left may have had its keys erased since the request.
    if ((await readMemberFile(memberDir))?.phase === 'left') return { ok: false, message: 'the member has left' }
    const currentKey = await readKey(files)
    if (currentKey !== previousKey) {
      const isRenewed = await readPair(files).catch(() => undefined) !== undefined
      return isRenewed ? { ok: true } : { ok: false, message: 'its key was removed or replaced meanwhile' }
    }
    if (caCert === undefined) await storeCas(memberDir, { ca: { cert: result.ca }, clusterCa: undefined })
    if (key === currentKey) await writePublic(files.cert, result.cert)
    else await writePair(files, { cert: result.cert, key })
    // The server may be at another step of a rotation.
    const bundle = member.standalone === true ? selectIssuingBundle(await readTrust(memberDir), port) : undefined
    if (bundle !== undefined) await updateChain(files.cert, bundle)
    return { ok: true }
  })
}

async function readKey ({ key }: KeyPairPaths): Promise<string | undefined> {
  return readFileIfExists(key).catch(() => undefined)
}

interface Renewal {
  readonly cause: string
  /**
   * - required: there is no usable certificate.
   * - due: the certificate is usable for now.
   * - optional: only secondary names are missing, which a server may omit by policy.
   */
  readonly urgency: 'required' | 'due' | 'optional'
}

const ROTATION_RENEWAL: Renewal = { urgency: 'due', cause: 'the CAs are being rotated' }

/** Returns undefined if the current certificate does not need renewal. */
async function assessRenewal (
  files: KeyPairPaths,
  caCert: string | undefined,
  primaryNames: readonly string[],
  expected: Pick<LeafRequest, 'names' | 'ttlMs'>
): Promise<Renewal | undefined> {
  const [peerHost = ''] = primaryNames
  if (caCert === undefined) return { urgency: 'required', cause: 'the CA certificate is missing' }
  try {
    const current = await readPair(files)
    if (current === undefined) return { urgency: 'required', cause: 'the file is missing' }
    const cause = renewalCause(current, caCert, expected)
    if (cause === undefined) return undefined
    const isUsable = validatePeerCertificate(current.cert, peerHost) === undefined && chainsTo(current.cert, caCert)
    if (!isUsable) return { urgency: 'required', cause }
    const primaryCause = renewalCause(current, caCert, { ...expected, names: primaryNames })
    return { urgency: primaryCause === undefined ? 'optional' : 'due', cause: primaryCause ?? cause }
  } catch (error) {
    // An unreadable or mismatched key pair is replaced.
    if (error instanceof PkiError) return { urgency: 'required', cause: error.message }
    throw error
  }
}

type SignResult = Result<{ cert: string, ca: string }>

/** Obtains a certificate from the server. It must chain to `caCert`, or to the server's CA if `caCert` is undefined. */
async function requestCertificate (
  credentials: JoinToken | undefined, csr: CertificateRequestBody, caCert: string | undefined, maxAttempts: number
): Promise<SignResult> {
  if (credentials === undefined) return { ok: false, message: 'member.json has no credentials for a join server' }
  let attempts = 0
  const result = await poll(
    async () => submitCsr(credentials, csr),
    ({ ok }) => ok || ++attempts >= maxAttempts,
    { intervalMs: SIGN_RETRY_DELAY_MS }
  )
  // The member may have been restarted with a token for a different cluster.
  if (result.ok && !chainsTo(result.cert, caCert ?? result.ca)) {
    return { ok: false, message: 'the server uses a different etcd CA' }
  }
  return result
}

async function submitCsr (credentials: JoinToken, csr: CertificateRequestBody): Promise<SignResult> {
  try {
    const response = await postCsr(credentials, csr)
    const { certificate, ca } = response.body
    if (certificate !== undefined && ca !== undefined) return { ok: true, cert: certificate, ca }
    const hint = response.status === 401 ? `. ${UNKNOWN_MEMBER_HINT}` : ''
    return { ok: false, message: describeResponse(response) + hint }
  } catch (error) {
    return { ok: false, message: errorMessage(error) }
  }
}

function listRemedies ({ memberDir, remedies }: Platform, member: AdmittedMember): string[] {
  // A newly admitted member needs no remedy: its membership is rolled back, and the next run requests a new one.
  if (member.phase === 'admitted') return []
  const borrowKey = 'copy the etcd CA key (pki/ca.key in the directory of a member that has it) to ' +
    `${caKeyFile(memberDir)}, start this member, and delete the copy`
  if (memberCredentials(member) === undefined) {
    return [`To keep this member, ${borrowKey}`, replaceHint(member.memberId, remedies)]
  }
  const startServer = 'Start a server. If all servers have moved, start this member with a new token'
  return [startServer, `Alternatively, ${borrowKey}`]
}
