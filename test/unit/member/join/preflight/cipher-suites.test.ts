import t from 'tap'
import { needsRsaKeys } from '../../../../../src/member/join/preflight/cipher-suites.ts'

const RSA = 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256'
const BOTH = `${RSA},TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256`

t.test('a member needs RSA keys if it or its peers could agree on no other suite', async t => {
  const cases: Record<string, [own: string | undefined, members: Record<string, string>, expected: boolean]> = {
    'no list': [undefined, { 'cipher-suites': '' }, false],
    'unknown flags': [undefined, {}, false],
    'both types': [undefined, { 'cipher-suites': BOTH }, false],
    'the members\' list, which it would have to copy': [undefined, { 'cipher-suites': RSA }, true],
    'its own list': [RSA, {}, true],
    'a wider list, beside members with TLS 1.3': [BOTH, { 'cipher-suites': RSA }, false],
    'a wider list, beside members without': [BOTH, { 'cipher-suites': RSA, 'tls-max-version': 'TLS1.2' }, true]
  }
  for (const [name, [own, members, expected]] of Object.entries(cases)) {
    t.equal(needsRsaKeys(new Map(own === undefined ? [] : [['cipher-suites', own]]), [members]), expected, name)
  }
})
