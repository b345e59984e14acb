import t from 'tap'
import { diagnoseRecordedFlags } from '../../../../src/cli/doctor/recorded-flags.ts'
import { CLIENT_ALLOWED_CN, completeAccessFlags } from '../../../../src/etcd/access-flags.ts'
import type { MemberAccessFlags } from '../../../../src/etcd/access-flags.ts'
import { view, voter } from '../../../support/views.ts'

t.test('reports exactly the unknown flags for which a joiner is refused', async t => {
  const flags = completeAccessFlags(new Map())
  const current: MemberAccessFlags = { member: 'm1', flags, isRecorded: true, isCurrent: true }
  const outdated = { ...current, isCurrent: false }
  const tls = view([voter('m1')])
  const plainPeers = view([voter('m1', { peerUrls: ['http://m1.example:2380'] })])
  const cases: Record<string, [Parameters<typeof diagnoseRecordedFlags>, RegExp?]> = {
    'a current record': [[tls, [current], true]],
    'an outdated record': [[tls, [outdated], true], /refused.* m1 may have changed.*`lockkeeper install server`/],
    'one current record of two': [[tls, [outdated, current], true]],
    'no record': [[tls, [{ ...current, flags: {} }], false], /refused.* m1 cannot be read.*install server/],
    'a decision of the operator': [[{ ...tls, settings: { 'required-access-flags': 'none' } }, [outdated], true]],
    'no port asks for a certificate': [[plainPeers, [outdated], false]],
    'only the client port does': [[plainPeers, [outdated], true], /refused/],
    'a restriction without a flag':
      [[tls, [{ ...current, flags: { ...flags, [CLIENT_ALLOWED_CN]: 'app' } }], true], /allowed-cn.*\. See /]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    const texts = diagnoseRecordedFlags(...facts).map(({ message, remediation }) => `${message} ${remediation}`)
    if (expected === undefined) t.same(texts, [], name)
    else t.match(texts, [expected], name)
  }
})
