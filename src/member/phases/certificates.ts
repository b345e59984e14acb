/**
 * The certificates phase. Unless the user provides certificates, the joiner generates a key on this host. It signs the
 * certificate locally if it has the etcd CA key, and otherwise sends a signing request to the server.
 */
import { isIP } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { describeResponse, postCsr } from '../../api/client.ts'
import type { MemberTls } from '../../etcd/process/flags.ts'
import { errorMessage } from '../../lib/errors.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import type { Result } from '../../lib/result.ts'
import { chainsTo } from '../../pki/authority.ts'
import { createCsr, MEMBER_PROFILE, renewalCause, validatePeerCertificate } from '../../pki/certificates.ts'
import { PkiError, readFileIfExists, readPair, writePair, writePublic } from '../../pki/files.ts'
import type { KeyPairPaths } from '../../pki/files.ts'
import { ensureLeaf, localNames } from '../../pki/leaf.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { findCertificates, memberCaFiles, memberLeafFiles } from '../certificates.ts'
import type { JoinContext } from '../context.ts'
import { JoinError } from '../errors.ts'
import { moveAsideHint } from '../remediation.ts'
import { memberCredentials } from '../state-file.ts'
import type { MemberFile } from '../state-file.ts'

/** Signing is retried because a server replica may not yet have seen a member that another replica just admitted. */
const MAX_SIGN_ATTEMPTS = 5
const SIGN_RETRY_DELAY_MS = 1_000

type CertificateContext = Pick<JoinContext, 'dataDir' | 'certDir' | 'runner' | 'onEvent'>

/**
 * Returns the paths of the member's certificates, after issuing or renewing them if necessary. Emits a warning if
 * renewal fails while the current certificate is still valid.
 * @returns undefined if the peer URL is not HTTPS or the server provided no CA
 * @throws JoinError if the member has no valid certificate and cannot obtain one
 */
export async function ensureCertificates (
  context: CertificateContext, member: MemberFile
): Promise<MemberTls | undefined> {
  if (context.certDir !== undefined) return findCertificates(context.certDir)
  const caFiles = memberCaFiles(context.dataDir)
  const caCert = member.peerUrl.startsWith('https:') ? await readFileIfExists(caFiles.cert) : undefined
  // Continue if the member has lost a CA file that it used before: the server sends the CA with the new certificate.
  if (caCert === undefined && member.etcd?.ca !== caFiles.cert) return undefined

  const leafFiles = memberLeafFiles(context.dataDir)
  const names = listCertificateNames(urlHost(member.peerUrl))
  const hasCaKey = caCert !== undefined && await readFileIfExists(caFiles.key) !== undefined
  const signer = hasCaKey ? await readPair(caFiles) : undefined
  if (signer === undefined) await renewThroughServer(context, member, caCert, names)
  else await ensureLeaf(leafFiles, signer, { ...MEMBER_PROFILE, names })
  return { ca: caFiles.cert, server: leafFiles, peer: leafFiles }
}

/** Includes every local IP address, because peers check a connection's source address against the certificate. */
function listCertificateNames (peerHost: string): string[] {
  return localNames([peerHost]).filter(name => name === peerHost || isIP(name) !== 0 || isLoopback(name))
}

async function renewThroughServer (
  context: CertificateContext, member: MemberFile, caCert: string | undefined, names: readonly string[]
): Promise<void> {
  const leafFiles = memberLeafFiles(context.dataDir)
  const renewal = await assessRenewal(leafFiles, caCert, urlHost(member.peerUrl), names)
  if (renewal === undefined) return

  const { request, key } = await createCsr(names)
  const maxAttempts = renewal.urgency === 'required' ? MAX_SIGN_ATTEMPTS : 1
  const result = await requestCertificate(memberCredentials(member), request, caCert, maxAttempts)
  if (result.ok) {
    if (caCert === undefined) await writePublic(memberCaFiles(context.dataDir).cert, result.ca)
    await writePair(leafFiles, { cert: result.cert, key })
    return
  }
  const code = 'CertificateRenewalFailed'
  const message = `cannot renew ${leafFiles.cert} (${renewal.cause}): ${result.message}`
  if (renewal.urgency === 'required') throw new JoinError(code, [message, ...listRemedies(context, member)].join('. '))
  if (renewal.urgency === 'due') context.onEvent({ kind: 'warning', code, message })
}

interface Renewal {
  readonly cause: string
  /**
   * - required: there is no usable certificate.
   * - due: the certificate is usable for now.
   * - optional: only secondary addresses are missing, which the server may omit by policy.
   */
  readonly urgency: 'required' | 'due' | 'optional'
}

/** Returns undefined if the current certificate does not need renewal. */
async function assessRenewal (
  files: KeyPairPaths, caCert: string | undefined, peerHost: string, names: readonly string[]
): Promise<Renewal | undefined> {
  if (caCert === undefined) return { urgency: 'required', cause: 'the CA certificate is missing' }
  try {
    const current = await readPair(files)
    if (current === undefined) return { urgency: 'required', cause: 'the file is missing' }
    const cause = renewalCause(current, caCert, { names })
    if (cause === undefined) return undefined
    if (validatePeerCertificate(current.cert, peerHost) !== undefined) return { urgency: 'required', cause }
    return { urgency: renewalCause(current, caCert, { names: [peerHost] }) === undefined ? 'optional' : 'due', cause }
  } catch (error) {
    // An unreadable or mismatched key pair is replaced.
    if (error instanceof PkiError) return { urgency: 'required', cause: error.message }
    throw error
  }
}

type SignResult = Result<{ cert: string, ca: string }>

/** Obtains a certificate from the server. It must chain to `caCert`, or to the server's CA if `caCert` is undefined. */
async function requestCertificate (
  credentials: JoinToken | undefined, csr: string, caCert: string | undefined, maxAttempts: number
): Promise<SignResult> {
  if (credentials === undefined) return { ok: false, message: 'member.json has no credentials for a join server' }
  let result = await submitCsr(credentials, csr)
  for (let attempts = 1; !result.ok && attempts < maxAttempts; attempts++) {
    await sleep(SIGN_RETRY_DELAY_MS)
    result = await submitCsr(credentials, csr)
  }
  // The member may have been restarted with a token for a different cluster.
  if (result.ok && !chainsTo(result.cert, caCert ?? result.ca)) {
    return { ok: false, message: `${credentials.server} uses a different etcd CA` }
  }
  return result
}

async function submitCsr (credentials: JoinToken, csr: string): Promise<SignResult> {
  try {
    const response = await postCsr(credentials, csr)
    const { certificate, ca } = response.body
    if (certificate !== undefined && ca !== undefined) return { ok: true, cert: certificate, ca }
    return { ok: false, message: `request to ${credentials.server} failed: ${describeResponse(response)}` }
  } catch (error) {
    return { ok: false, message: errorMessage(error) }
  }
}

function listRemedies ({ dataDir, runner }: CertificateContext, member: MemberFile): string[] {
  // A newly admitted member needs no remedy: its membership is rolled back, and the next run requests a new one.
  if (member.phase === 'admitted') return []
  return [
    memberCredentials(member) === undefined
      ? moveAsideHint(member.memberId, runner.rejoinCommand)
      : 'If the server has moved, start this member with a new token',
    // This remedy needs no server. After a long outage, the server may itself be waiting for members whose certificates
    // have expired.
    'Alternatively, copy the etcd CA key (pki/etcd/ca.key in the data directory of the first server) to ' +
    `${memberCaFiles(dataDir).key}, start this member, and delete the copy`
  ]
}
