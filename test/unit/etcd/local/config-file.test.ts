import t from 'tap'
import { parseAccessFlags, parseConfigFile } from '../../../../src/etcd/local/config-file.ts'

t.test('translates the TLS sections, lists and Booleans of a YAML file into flags', async t => {
  const flags = parseConfigFile(`
    quota-backend-bytes: 9223372036854775807
    cipher-suites: [A, B]
    cors:
    client-transport-security: &tls
      trusted-ca-file: /ca
      client-cert-auth: yes
    peer-transport-security:
      <<: *tls
      allowed-cn: [a, b]`)
  t.strictSame(Object.fromEntries(flags), {
    'quota-backend-bytes': '9223372036854775807',
    'cipher-suites': 'A,B',
    'trusted-ca-file': '/ca',
    'client-cert-auth': 'true',
    'peer-trusted-ca-file': '/ca',
    'peer-client-cert-auth': 'true',
    'peer-cert-allowed-cn': 'a,b'
  })
})

t.test('ignores TLS flags at the top level, as etcd does', async t => {
  t.equal(parseConfigFile('client-crl-file: /crl\nclient-cert-auth: true\npeer-transport-security:').size, 0)
})

t.test('reads scalars as etcd does', async t => {
  const cases = {
    'e1': 'e1', 'E-1': 'E-1', '.': '.', '0x': '0x', '_1': '_1', '1:20': '1:20', '2024-01-02': '2024-01-02',
    '1e999': '1e999', '"010"': '010', '!!str on': 'on', 'n': 'false', '010': '8', '0o17': '15', '0X1f': '31',
    '-0b11': '-3', '1_000': '1000', '08': '8', '1e3': '1000', '1.50': '1.5', '~': undefined
  }
  for (const [text, expected] of Object.entries(cases)) {
    t.equal(parseConfigFile(`name: ${text}`).get('name'), expected, text)
  }
})

t.test('matches keys regardless of case, as etcd does', async t => {
  t.equal(parseConfigFile('Peer-Transport-Security: { Allowed-CN: [Peer] }').get('peer-cert-allowed-cn'), 'Peer')
})

t.test('keeps the allowed names of clients, although etcd has no flag for them', async t => {
  t.equal(parseConfigFile('client-transport-security: { allowed-cn: [app] }').get('client-cert-allowed-cn'), 'app')
})

t.test('reads only the first document, as etcd does', async t => {
  for (const rest of ['', 'name: b\n']) t.equal(parseConfigFile(`name: a\n---\n${rest}`).get('name'), 'a')
})

t.test('reads the revocation lists that are set by their Go names', async t => {
  const flags = parseAccessFlags('ClientTLSInfo: { CRLFile: /client.crl }\npeertlsinfo: { crlFile: /peer.crl }')
  t.has(flags, { 'client-crl-file': '/client.crl', 'peer-crl-file': '/peer.crl', 'peer-cert-allowed-cn': '' })
})

t.test('an unrecognized TLS key makes the access flags unknown, except for those that the file sets', async t => {
  const unrecognized = [
    'ClientTLSInfo: { AllowedCN: app }', 'PeerTLSInfo: { AllowedHostname: a }', 'PeerTLSInfo: { constructor: a }',
    'client-transport-security: { crl-file: /crl }', 'peer-transport-security: { allowed-hostname: [], new: 0 }',
    'ListenClientUrls: [{ Scheme: https, Host: "a:1" }]', 'HostWhitelist: { a: {} }'
  ]
  for (const text of unrecognized) {
    t.strictSame(parseAccessFlags(`${text}\ntls-min-version: TLS1.3`), { 'tls-min-version': 'TLS1.3' }, text)
  }
  t.strictSame(parseAccessFlags('ClientTLSInfo: { CRLFile: /crl, AllowedCN: app }'), { 'client-crl-file': '/crl' })

  const recognized = [
    'ClientTLSInfo:', 'client-transport-security: { ca-file: }', 'unrelated: 1',
    'peer-transport-security: { skip-client-san-verification: true }'
  ]
  for (const text of recognized) t.equal(parseAccessFlags(text)['client-crl-file'], '', text)
})
