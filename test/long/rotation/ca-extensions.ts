/** Extensions of a CA, by whether both etcd 3.6 and Lockkeeper work with it. */
import 'reflect-metadata'
import { AsnConvert } from '@peculiar/asn1-schema'
import * as asn1 from '@peculiar/asn1-x509'
import * as x509 from '@peculiar/x509'
import { permitOnly } from '../../support/foreign-certificates.ts'

const LOOPBACK = { iPAddress: '127.0.0.0/8' }
const COMPANY = { directoryName: AsnConvert.parse(new x509.Name('O=Example').toArrayBuffer(), asn1.Name) }
const { serverAuth, clientAuth, codeSigning } = x509.ExtendedKeyUsage

function fromHex (oid: string, isCritical: boolean, hex: string): x509.Extension {
  return new x509.Extension(oid, isCritical, new Uint8Array(Buffer.from(hex, 'hex')))
}

function constrain (hex: string): x509.Extension {
  return fromHex(asn1.id_ce_nameConstraints, true, hex)
}

export const SUPPORTED_EXTENSIONS: Readonly<Record<string, x509.Extension>> = {
  'domains': permitOnly({ dNSName: 'example.com' }, { dNSName: '.example.org' }),
  'IP ranges': permitOnly(LOOPBACK, { iPAddress: '10.1.2.3/32' }, { iPAddress: 'fd00::/8' }, { iPAddress: '::1/128' }),
  'all of IPv6 excluded': constrain(`3026a12430228720${'00'.repeat(32)}`),
  'all of IPv4 permitted': constrain(`300ea00c300a8708${'00'.repeat(8)}`),
  'a range whose address has host bits': constrain('300ea00c300a87087f000001ff000000'),
  'email addresses': permitOnly({ rfc822Name: 'example.com' }, { rfc822Name: 'pki@example.org' }),
  'URIs': permitOnly({ uniformResourceIdentifier: '.example.com' }),
  'critical policies': new x509.CertificatePolicyExtension(['1.2.3.4'], true),
  'critical usages': new x509.ExtendedKeyUsageExtension([serverAuth, clientAuth], true),
  'a critical DNS name': new x509.SubjectAlternativeNameExtension([{ type: 'dns', value: 'ca.example.com' }], true),
  'a required policy': fromHex(asn1.id_ce_policyConstraints, false, '3003800100'),
  'inhibitAnyPolicy': fromHex(asn1.id_ce_inhibitAnyPolicy, true, '020100'),
  'an unknown extension that is not critical': fromHex('1.2.3.4', false, '0500')
}

export const UNSUPPORTED_EXTENSIONS: Readonly<Record<string, x509.Extension>> = {
  'a directory name': permitOnly(LOOPBACK, COMPANY),
  'a directory name that is not critical':
    new x509.Extension(asn1.id_ce_nameConstraints, false, permitOnly(COMPANY).value),
  'a registered ID': permitOnly({ registeredID: '1.2.3.4' }),
  'a domain with a final dot': permitOnly({ dNSName: 'example.com.' }),
  'a URI that is an address': permitOnly({ uniformResourceIdentifier: '10.0.0.1' }),
  'a netmask with gaps': constrain('300ea00c300a87087f000000ff00ff00'),
  'an address without a netmask': constrain('300aa008300687047f000001'),
  'a maximum distance': constrain('3011a00f300d87087f000000ff000000810101'),
  'empty name constraints': constrain('3000'),
  'malformed name constraints': constrain('0500'),
  'a repeated policy': new x509.CertificatePolicyExtension(['1.2.3.4', '1.2.3.4']),
  'an unknown critical extension': fromHex('1.2.3.4', true, '0500'),
  'a critical key identifier': fromHex(asn1.id_ce_authorityKeyIdentifier, true, '3000'),
  'a critical name that Go does not read': fromHex(asn1.id_ce_subjectAltName, true, '300588032a0304'),
  'another usage': new x509.ExtendedKeyUsageExtension([codeSigning]),
  'only anyExtendedKeyUsage': new x509.ExtendedKeyUsageExtension([asn1.anyExtendedKeyUsage])
}
