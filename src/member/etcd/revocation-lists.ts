/** Checks certificate revocation lists. etcd starts with one that it cannot parse, and then rejects every caller. */
import { readFile } from 'node:fs/promises'
import { AsnConvert } from '@peculiar/asn1-schema'
import { CertificateList, Version } from '@peculiar/asn1-x509'
import { listFlagFiles } from '../../etcd/flags.ts'
import type { EtcdFlags } from '../../etcd/flags.ts'
import { formatVersion } from '../../etcd/version.ts'
import type { EtcdVersion } from '../../etcd/version.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { MemberUsageError } from '../errors.ts'

const PEM_HEADER = '-----BEGIN X509 CRL'

/**
 * Checks that a version of etcd can parse the revocation lists that its flags name.
 * @throws MemberUsageError with the code `EtcdFlagInvalid`
 */
export async function checkRevocationLists (flags: EtcdFlags, version: EtcdVersion): Promise<void> {
  for (const { flag, path } of listFlagFiles(flags).filter(file => file.flag.endsWith('-crl-file'))) {
    // Other checks report an unreadable file, unless it exists only in the service's sandbox.
    const content = await readFile(path).catch(() => undefined)
    const problem = content && validateRevocationList(content, path, version)
    if (problem === undefined) continue
    throw new MemberUsageError('EtcdFlagInvalid', `etcd ${formatVersion(version)} cannot use --${flag}: ${problem}`)
  }
}

function validateRevocationList (content: Buffer, path: string, { major, minor }: EtcdVersion): string | undefined {
  // etcd 3.6 replaced Go's `x509.ParseCRL` with `x509.ParseRevocationList`, which reads only version 2 in DER.
  const isLenient = major === 3 && minor <= 5
  if (content.includes(PEM_HEADER)) {
    const convert = `openssl crl -in ${quoteShellArg(path)} -outform DER -out ${quoteShellArg(`${path}.der`)}`
    // Even the older parser needs the header at the very start.
    const isReadable = isLenient && content.indexOf(PEM_HEADER) === 0
    return isReadable ? undefined : `${path} is in PEM format. Run \`${convert}\`, and pass the new file`
  }
  const list = parseList(content)
  if (list === undefined) return `${path} is not a certificate revocation list. Copy the other members' file`
  if (isLenient || list.tbsCertList.version === Version.v2) return undefined
  return `${path} is a version 1 list. Generate it again with a CRL number, which is \`crlnumber\` in openssl.cnf`
}

function parseList (der: Buffer): CertificateList | undefined {
  try {
    // The default limits allow only about 3,000 entries.
    const berOptions = { maxNodes: der.length, maxContentLength: der.length }
    return AsnConvert.parse(der, CertificateList, { berOptions })
  } catch {
    return undefined
  }
}
