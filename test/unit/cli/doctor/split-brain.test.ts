import t from 'tap'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { checkFormerControllers } from '../../../../src/cli/doctor/split-brain.ts'
import type { EtcdHttpClient, EtcdHttpResult } from '../../../../src/etcd/probe/http-client.ts'
import { view, voter } from '../../../support/views.ts'

const FORMER_URL = 'https://192.0.2.2:2380'
const RECORD = { role: 'voter', otherControllers: ['https://192.0.2.2:9443'] } as const
const ALONE = view([voter('m1')], { clusterId: '1' })
const TOGETHER = view([voter('m1'), voter('m2', { peerUrls: [FORMER_URL] })])
const PAYLOAD = { status: 200, text: '[]', clusterId: '1', date: '' }
const OUR_CA = { isVerified: true, validity: undefined, ...PAYLOAD } as const
const OTHER_CA = { isVerified: false, cert: undefined, tlsError: '', hasUnknownCa: true, unverified: PAYLOAD } as const

const TABLE: Record<string, readonly [EtcdHttpResult, before: ClusterView, after: ClusterView, isSplit: boolean]> = {
  'runs an etcd with our CA and cluster ID': [OUR_CA, ALONE, ALONE, true],
  'runs an etcd with another CA': [OTHER_CA, ALONE, ALONE, false],
  'rejects our certificate': ['unidentified', ALONE, ALONE, false],
  'is silent': [undefined, ALONE, ALONE, false],
  'is a member': [OUR_CA, TOGETHER, TOGETHER, false],
  'rejoins during the check': [OUR_CA, ALONE, TOGETHER, false]
}

for (const [history, [response, before, after, isSplit]] of Object.entries(TABLE)) {
  t.test(`a recorded controller that ${history} is ${isSplit ? 'a' : 'no'} split brain`, async t => {
    const get: EtcdHttpClient['get'] = async url => url === FORMER_URL ? response : undefined
    const views = { latest: () => before, refresh: async () => after }
    const findings = await checkFormerControllers(RECORD, views, { get } as EtcdHttpClient)
    t.same(findings.map(({ code }) => code), isSplit ? ['SplitBrain'] : [])
  })
}
