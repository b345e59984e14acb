/**
 * The extensions that both Go, which etcd uses, and OpenSSL, which Lockkeeper uses, are known to accept in a CA. A
 * model of another verifier is partial, so anything that is not listed here counts as unsupported.
 */
import type { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { AsnConvert } from '@peculiar/asn1-schema'
import * as asn1 from '@peculiar/asn1-x509'
import { formatName, parseExtensions } from './authority.ts'

/** Both verifiers process these, so they may be critical. */
export const KNOWN_EXTENSIONS: readonly string[] = [
  asn1.id_ce_basicConstraints, asn1.id_ce_keyUsage, asn1.id_ce_extKeyUsage, asn1.id_ce_subjectAltName,
  asn1.id_ce_certificatePolicies
]

/** Go cannot parse a CA whose constraint has an empty label or a final dot. */
const DOMAIN = /^(?:\.?[\w*-]+(?:\.[\w*-]+)*)?$/
const MAILBOX_PREFIX = /^[\w+-]+(?:\.[\w+-]+)*@(?=\w)/

/** Returns a message with a remedy for each unsupported extension of a CA. */
export function listExtensionProblems (ca: X509Certificate): string[] {
  return parseExtensions(ca).flatMap(extension => describeUnsupported(extension, ca) ?? [])
    .map(extension => `the CA certificate "${formatName(ca.subject)}" has ${extension}, which etcd or Lockkeeper ` +
      'may reject. Have it issued without that')
}

function describeUnsupported (extension: asn1.Extension, ca: X509Certificate): string | undefined {
  const { critical, extnID } = extension
  // Since Go 1.24, these can require a policy of every leaf, even if they are not critical. Ours have none.
  if (extnID === asn1.id_ce_policyConstraints) return 'a policy constraint'
  // Of the other name types, Go rejects a critical constraint, and OpenSSL enforces any against our subjects.
  if (extnID === asn1.id_ce_nameConstraints) {
    return hasPlainConstraints(extension) ? undefined : 'a name constraint that is not a plain domain or IP range'
  }
  const isUnreadByGo = extnID === asn1.id_ce_subjectAltName &&
    !/(?:^|, )(?:DNS|IP Address|email|URI):/.test(ca.subjectAltName ?? '')
  const isKnown = KNOWN_EXTENSIONS.includes(extnID) && !isUnreadByGo
  return critical && !isKnown ? `the critical extension ${extnID}` : undefined
}

function hasPlainConstraints ({ extnValue }: asn1.Extension): boolean {
  try {
    const constraints = AsnConvert.parse(extnValue, asn1.NameConstraints)
    const subtrees = [constraints.permittedSubtrees, constraints.excludedSubtrees]
      .flatMap(list => Array.from(list ?? new asn1.GeneralSubtrees()))
    // The parser drops what it does not understand, such as the gaps in a netmask.
    const isUnderstood = Buffer.from(AsnConvert.serialize(constraints)).equals(Buffer.from(extnValue.buffer))
    return isUnderstood && subtrees.length > 0 && subtrees.every(isPlainSubtree)
  } catch {
    return false
  }
}

/** Lockkeeper issues no email addresses or URIs, so a constraint on those only has to be well-formed. */
function isPlainSubtree ({ base, minimum, maximum }: asn1.GeneralSubtree): boolean {
  // OpenSSL supports neither field.
  if (minimum !== 0 || maximum !== undefined) return false
  if (base.iPAddress !== undefined) return base.iPAddress.includes('/')
  const domain = base.dNSName ?? base.uniformResourceIdentifier ?? base.rfc822Name?.replace(MAILBOX_PREFIX, '')
  return domain !== undefined && DOMAIN.test(domain) && isIP(domain) === 0
}
