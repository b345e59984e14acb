import t from 'tap'
import { parseConfigFile } from '../../../../src/member/etcd/config-file.ts'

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
