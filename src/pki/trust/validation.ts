/** The checks that every CA passes before a cluster begins to depend on it. These functions perform no I/O. */
import type { X509Certificate } from 'node:crypto'
import {
  buildChain, formatName, isSameCa, isSignedBy, maxPathLength, permittedBy, USAGE_OIDS, validateCa
} from '../authority.ts'
import type { Usage } from '../authority.ts'
import { MEMBER_PROFILE, subjectAltNames } from '../certificates.ts'
import { listExtensionProblems } from '../extensions.ts'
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
 * Checks the expiry, the usages, the extensions, the path length and the name constraints of both CAs.
 * @returns a message with the CA's subject and a remedy, or undefined if both are usable
 */
export function findCaProblem (trust: Trust, names: Partial<NeededNames> = {}): string | undefined {
  return validateBoth(trust, names, validateBundle)
}

/**
 * Like {@link findCaProblem}, for CAs with which a cluster has already run. It allows unlisted extensions, because the
 * backups of that cluster must stay restorable. A restore's trial start shows whether etcd accepts them.
 */
export function findInheritedCaProblem (trust: Trust, names: Partial<NeededNames> = {}): string | undefined {
  return validateBoth(trust, names, validateChain)
}

function validateBoth (
  { ca, clusterCa }: Trust, { etcd = [], api = [] }: Partial<NeededNames>, validate: typeof validateChain
): string | undefined {
  const etcdProblem = ca && validate(ca.cert, MEMBER_PROFILE.usages, [LOOPBACK, ...etcd])
  return etcdProblem ?? (clusterCa && validate(clusterCa.cert, ['server'], api))
}

/** Like {@link findCaProblem}, for the PEM bundle of one CA. */
export function validateBundle (
  bundle: string, usages: readonly Usage[], names: readonly string[] = []
): string | undefined {
  const [extensionProblem] = buildChain(bundle).flatMap(listExtensionProblems)
  return extensionProblem ?? validateChain(bundle, usages, names)
}

function validateChain (bundle: string, usages: readonly Usage[], names: readonly string[]): string | undefined {
  const chain = buildChain(bundle)
  if (chain[0] === undefined) return 'a CA file has no PEM certificate. Replace it'
  const invalid = validateCa(bundle, usages) ?? findUsageProblem(chain, usages)
  if (invalid !== undefined) return invalid
  const name = `"${formatName(chain[0].subject)}"`
  const limiting = chain.find((link, casBelow) => maxPathLength(link) < casBelow)
  if (limiting !== undefined) {
    return `the path length of "${formatName(limiting.subject)}" does not allow ${name} below it. Use another issuer`
  }
  const violating = chain.find((link, index) =>
    !subjectAltNames(String(link)).every(permittedBy(chain.slice(index + 1).join(''))))
  if (violating !== undefined) {
    return `"${formatName(violating.subject)}" has a name that its issuer does not permit. Have it issued without that`
  }
  const isPermitted = permittedBy(bundle)
  const forbidden = [...new Set(names)].filter(host => !isPermitted(host))
  if (forbidden.length === 0) return undefined
  return `the name constraints of ${name} do not permit ${forbidden.join(', ')}, which the nodes need. ` +
    'Reissue it so that they do'
}

/** OpenSSL applies the extended key usage of every CA in a chain, and does not accept `anyExtendedKeyUsage`. */
function findUsageProblem (chain: readonly X509Certificate[], usages: readonly Usage[]): string | undefined {
  const limiting = chain.find(link => {
    const oids = link.keyUsage as readonly string[] | undefined
    return oids !== undefined && !usages.every(usage => oids.includes(USAGE_OIDS[usage]))
  })
  return limiting && `the extended key usage of "${formatName(limiting.subject)}" must list ` +
    `${usages.map(usage => `${usage}Auth`).join(' and ')}. Have it issued with that`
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
