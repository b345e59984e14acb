/**
 * The checks of a CA that a trial with etcd cannot make, or that word a common cause. A trial has only this host's
 * names, and trusts the CA itself, whereas a client may trust only its root. These functions perform no I/O.
 */
import { buildChain, formatName, isSameCa, isSignedBy, maxPathLength, permittedBy, validateCa } from '../authority.ts'
import type { Usage } from '../authority.ts'
import { MEMBER_PROFILE } from '../certificates.ts'
import { parseBundle } from '../pem.ts'
import type { Trust } from './trust.ts'

/** A node reaches its own etcd at this address, and a bootstrap or a restore has no other. */
const LOOPBACK = '127.0.0.1'

/** The names and addresses that each CA has to certify, besides the loopback address. */
interface NeededNames {
  readonly etcd: readonly string[]
  readonly api: readonly string[]
}

/**
 * Checks the expiry, the usages, the path length and the name constraints of both CAs.
 * @returns a message with the CA's subject and a remedy, or undefined if both are usable
 */
export function findCaProblem (
  { ca, clusterCa }: Trust, { etcd = [], api = [] }: Partial<NeededNames> = {}
): string | undefined {
  const etcdProblem = ca && validateBundle(ca.cert, MEMBER_PROFILE.usages, [LOOPBACK, ...etcd])
  return etcdProblem ?? (clusterCa && validateBundle(clusterCa.cert, ['server'], api))
}

/** Like {@link findCaProblem}, for the PEM bundle of one CA. */
export function validateBundle (
  bundle: string, usages: readonly Usage[], names: readonly string[] = []
): string | undefined {
  const chain = buildChain(bundle)
  if (chain[0] === undefined) return 'a CA file has no PEM certificate. Replace it'
  const invalid = validateCa(bundle, usages)
  if (invalid !== undefined) return invalid
  const name = `"${formatName(chain[0].subject)}"`
  const limiting = chain.find((link, casBelow) => maxPathLength(link) < casBelow)
  if (limiting !== undefined) {
    return `the path length of "${formatName(limiting.subject)}" does not allow ${name} below it. Use another issuer`
  }
  const isPermitted = permittedBy(bundle)
  const forbidden = [...new Set(names)].filter(host => !isPermitted(host))
  if (forbidden.length === 0) return undefined
  return `the name constraints of ${name} do not permit ${forbidden.join(', ')}, which the nodes need. ` +
    'Reissue it so that they do'
}

/**
 * Returns the CAs without what a rotation has appended to their files. Those are copied, and a cluster that took them
 * for final would trust the old CA permanently.
 */
export function withoutTransition (trust: Trust): Trust {
  const { ca, clusterCa } = trust
  if (ca === undefined || !isTransitional(ca.cert)) return trust
  return {
    ...trust,
    ca: { ...ca, cert: cutAtCrossCertificate(ca.cert) },
    clusterCa: clusterCa && { ...clusterCa, cert: cutAtCrossCertificate(clusterCa.cert) }
  }
}

/** Recognizes the result of `crossSignCa` by its path length and its expiry. A company may cross-sign its CA too. */
function isTransitional (bundle: string): boolean {
  const certs = parseBundle(bundle)
  const index = findCrossIndex(bundle)
  const [ca] = certs
  const [cross, old] = index === -1 ? [] : certs.slice(index)
  if (ca === undefined || cross === undefined || old === undefined) return false
  const expiryMs = Math.min(Date.parse(ca.validTo), Date.parse(old.validTo))
  return isSignedBy(cross, old) && maxPathLength(cross) === 0 && Date.parse(cross.validTo) === expiryMs
}

function cutAtCrossCertificate (bundle: string): string {
  const index = findCrossIndex(bundle)
  return index === -1 ? bundle : parseBundle(bundle).slice(0, index).join('')
}

function findCrossIndex (bundle: string): number {
  const certs = parseBundle(bundle)
  return certs.findIndex(cert => cert.issuer !== certs[0]?.issuer && isSameCa(String(cert), bundle))
}
