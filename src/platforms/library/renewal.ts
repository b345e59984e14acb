/** Renews a member's certificates in the background. etcd picks them up at its next handshake. */
import { errorMessage } from '../../lib/errors.ts'
import { renewCertificate } from '../../member/certificates/renewal.ts'
import { assessAddressesLocally } from '../../member/identity/addresses.ts'
import type { JoinContext } from '../../member/join/context.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { lifetimeMs, readValidity } from '../../pki/validity.ts'

const MAX_INTERVAL_MS = 3_600_000
/** A renewal is due in the last third of a lifetime, so this allows for several attempts. */
const CHECKS_PER_LIFETIME = 20

/** The next check of each member directory. A program calls the client again at every start of etcd. */
const timers = new Map<string, NodeJS.Timeout>()

/**
 * Checks the certificates now and then periodically, while the directory has a member whose certificates the cluster
 * issues. It does not keep the process alive. It ignores the join's signal, which may be a mere deadline.
 */
export function keepRenewing (context: JoinContext): void {
  const { memberDir: { path }, onEvent } = context
  const warn = (message: string): void => { onEvent({ kind: 'warning', code: 'CertificateRenewalFailed', message }) }
  void renewIfDue(context, warn).catch((error: unknown) => {
    warn(`cannot renew the certificates in ${path}: ${errorMessage(error)}`)
    return MAX_INTERVAL_MS
  }).then(delayMs => {
    clearTimeout(timers.get(path))
    if (delayMs === undefined) timers.delete(path)
    else timers.set(path, setTimeout(keepRenewing, delayMs, context).unref())
  })
}

/** Returns the time until the next check, or undefined if there is nothing to renew. */
async function renewIfDue (
  { memberDir, platform }: JoinContext, warn: (message: string) => void
): Promise<number | undefined> {
  const member = await readMemberFile(memberDir)
  const certFile = memberDir.leafFiles().cert
  if (!isActive(member) || member.etcd.cert !== certFile) return undefined
  const failure = await renewCertificate(platform, member, 'periodic', assessAddressesLocally)
  if (failure !== undefined) warn(failure.message)
  const cert = await readFileIfExists(certFile)
  const certLifetimeMs = cert === undefined ? Infinity : lifetimeMs(readValidity(cert))
  return Math.min(MAX_INTERVAL_MS, certLifetimeMs / CHECKS_PER_LIFETIME)
}
