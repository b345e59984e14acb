import t from 'tap'
import { encodeJoinToken } from '../../../../src/api/tokens/join-token.ts'
import { createCa, reissueCa } from '../../../../src/pki/certificates.ts'
import { diagnoseToken } from '../../../../src/platforms/k0s/ignored-token.ts'
import { readJoinToken } from '../../../../src/server/k0s/launch.ts'
import type { JoinTokenState } from '../../../../src/server/k0s/record-rules.ts'

interface Case {
  readonly token: JoinTokenState
  readonly hasData: boolean
  readonly hostCa: string | undefined
}

const SOURCE = '/etc/k0s/token'
const SERVER = 'https://10.0.0.1:9443'
const MALFORMED = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n'

// k0s gives every cluster's CA the same name.
const own = await createCa('kubernetes-ca')
const other = await createCa('kubernetes-ca')
const renewed = await reissueCa(own)

function tokenFor (ca: string): JoinTokenState {
  return { kind: 'usable', source: SOURCE, server: SERVER, ca, hash: '' }
}

const RAN_ALONE: Case = { token: tokenFor(other.cert), hasData: true, hostCa: own.cert }

const CASES: Record<string, [Partial<Case>, boolean]> = {
  'another cluster\'s token': [{}, true],
  'its own cluster\'s token': [{ token: tokenFor(own.cert) }, false],
  'a token from before the CA was renewed': [{ token: tokenFor(own.cert), hostCa: renewed }, false],
  'a token with several CAs, including its own': [{ token: tokenFor(other.cert + own.cert) }, false],
  'a leftover CA without data, so k0s joins': [{ hasData: false }, false],
  'no token': [{ token: { kind: 'none' } }, false],
  'a missing, unreadable or overwritten token file': [{ token: { kind: 'unusable', source: SOURCE } }, false],
  'a malformed CA in the token': [{ token: tokenFor(MALFORMED) }, false],
  'a missing or unreadable CA on the host': [{ hostCa: undefined }, false],
  'a malformed CA on the host': [{ hostCa: MALFORMED }, false]
}

t.test('warns only if a controller has data, and a token that is known to be for another CA', async t => {
  for (const [name, [overrides, isWarned]] of Object.entries(CASES)) {
    const { token, hasData, hostCa } = { ...RAN_ALONE, ...overrides }
    t.equal(diagnoseToken(token, hasData, hostCa)?.code, isWarned ? 'K0sTokenIgnored' : undefined, name)
  }
})

t.test('offers the remedy that keeps the data first', async t => {
  const finding = diagnoseToken(RAN_ALONE.token, true, own.cert)
  t.match(finding, { severity: 'warning', message: SOURCE, remediation: /empty the token file.*its token"/ })
})

t.test('does not print a token that is on the command line', async t => {
  const bearer = 'abcdef.0123456789abcdef'
  const text = encodeJoinToken({ server: SERVER, ca: other.cert, bearer })
  const token = await readJoinToken({ command: ['k0s', 'controller', text], environment: {} })
  const output = JSON.stringify(diagnoseToken(token, true, own.cert))
  t.match(output, 'K0sTokenIgnored')
  t.notOk(output.includes(text))
  t.notOk(output.includes(bearer))
})
