import t from 'tap'
import {
  hasAlwaysBeenAlone, recordFounder, recordJoiner, recordVoter
} from '../../../../src/server/k0s/record-rules.ts'
import type { K0sSetup, StartRecord } from '../../../../src/server/k0s/record-rules.ts'

const SETUP: K0sSetup = { token: { kind: 'none' }, installation: undefined }
const WITH_BUILT_IN_API: K0sSetup = { ...SETUP, hasBuiltInApi: true }
const WITH_TOKEN: K0sSetup = {
  ...SETUP, token: { kind: 'usable', source: '', server: 'https://a:9443', ca: '', hash: 'h' }
}
const ALONE = { otherControllers: [], caCert: undefined }

t.test('a controller counts as always alone only if no join can have gone unseen', async t => {
  const founder = recordFounder(SETUP)
  const cases: Array<[history: string, StartRecord | undefined, isAlone: boolean]> = [
    ['a founder that has restarted', recordVoter(founder, SETUP), true],
    ['an existing controller that the server sees alone', recordVoter(undefined, SETUP, ALONE), true],
    ['an existing controller that the server has not seen', recordVoter(undefined, SETUP), false],
    ['data that has appeared on a new host', recordVoter({ role: 'none' }, SETUP), false],
    ['a founder with the built-in API', recordFounder(WITH_BUILT_IN_API), false],
    ['a founder that has restarted with the built-in API', recordVoter(founder, WITH_BUILT_IN_API), false],
    ['a founder that has begun to join another cluster', recordJoiner(founder, WITH_TOKEN), false],
    ['a joiner that is now alone', recordVoter(recordJoiner(undefined, WITH_TOKEN), SETUP, ALONE), false],
    ['a lost record', undefined, false]
  ]
  for (const [history, record, isAlone] of cases) t.equal(hasAlwaysBeenAlone(record), isAlone, history)
})

t.test('a start keeps what only the server can observe', async t => {
  const cluster = { otherControllers: ['https://b:9443'], caCert: 'certificate' }
  const record = recordVoter(undefined, SETUP, cluster)
  t.has(recordVoter(record, WITH_BUILT_IN_API), cluster)
  const otherControllers = ['https://a:9443', 'https://b:9443']
  t.has(recordJoiner(record, WITH_TOKEN), { ...cluster, otherControllers })
})
