/** Gathers the local facts for `decideAddresses`, and explains to the operator that a host is, or may be, a copy. */
import { readFile } from 'node:fs/promises'
import { isIP } from 'node:net'
import { isLocalAddress, isLoopback, urlHost } from '../../lib/net.ts'
import { subjectAltNames } from '../../pki/certificates.ts'
import type { Platform } from '../platform.ts'
import { moveHint } from '../remedies.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { decideAddresses } from './rules.ts'
import type { CertAddressDecision, CertAddressFacts } from './rules.ts'

/** Decides without the network, so that a start waits for neither DNS nor peers. */
export function assessAddressesLocally (platform: Platform, member: AdmittedMember): CertAddressDecision {
  return decideAddresses(readLocalFacts(platform, member))
}

/** Explains why the others do not take this host for the member. No remediation affects another host's member. */
export function describeUnrecognized (
  { remedies }: Platform, { node, memberId, peerUrl, isBehindNat, original }: AdmittedMember
): { readonly message: string, readonly remediation: string } {
  const copyHint = 'To make a copy a new member, give it its own host name, --name and --peer-url, and ' +
    `${remedies.replace(memberId)}. See "A member's machine was cloned" in docs/runbooks.md`
  if (original !== undefined) {
    const message = `This host has a copy of ${node}, which was found running at ${original.url}`
    return { message, remediation: copyHint }
  }
  if (isBehindNat !== true && !isLocalAddress(urlHost(peerUrl))) {
    const message = `The other members reject this host, which lacks the address of its peer URL ${peerUrl}`
    return { message, remediation: `Restore the address. ${moveHint(remedies)}` }
  }
  return {
    message: `This host has a new address, or may be a copy of ${node}: the other members reject its address, and ` +
      `do not find it at ${peerUrl}`,
    remediation: `If it is the original, make that URL lead to it from the other hosts. ${copyHint}`
  }
}

/** Returns the names in a certificate file, or none if it is missing or corrupt, which its renewal reports. */
export async function readCertifiedNames (certFile: string): Promise<string[]> {
  return readFile(certFile, 'utf8').then(subjectAltNames).catch(() => [])
}

/** Returns what is known without the network. */
export function readLocalFacts (platform: Platform, { phase, peerUrl, original }: AdmittedMember): CertAddressFacts {
  return {
    isKnownCopy: original !== undefined,
    isNewMember: phase === 'admitted',
    hasStableIdentity: platform.orchestrator !== undefined,
    hasPeerAddress: isOwnAddress(urlHost(peerUrl)),
    hasQuorum: false,
    peers: []
  }
}

/** Unlike `isLocalAddress`, does not assume that a name is local. */
export function isOwnAddress (host: string): boolean {
  return isLoopback(host) || (isIP(host) !== 0 && isLocalAddress(host))
}
