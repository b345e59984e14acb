import { readdirSync } from 'node:fs'
import t from 'tap'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { readStartRecord } from '../../../../src/server/k0s/record.ts'
import { trackVoter } from '../../../../src/server/k0s/voter.ts'
import { view, voter } from '../../../support/views.ts'

const status = { dbSizeBytes: 1, leader: undefined, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] }
const local = voter('a', { clientUrls: ['https://127.0.0.1:2379'], status })
const SERVING = view([local])
const DURING_JOIN = { 'last-start.json': '{ "role": "joiner", "tokenHash": "t" }', 'renamed-key': '/ca.key.aside-0' }

function attach (directory: string): Parameters<typeof trackVoter>[0] {
  return { recordDir: directory, dataDir: directory, apiPort: 9444 }
}

t.test('a join ends with the controller recorded as a voter, with its token, and without the pointer', async t => {
  const recordDir = t.testdir(DURING_JOIN)
  await trackVoter(attach(recordDir), { latest: () => SERVING, refresh: async () => SERVING })
  t.has(await readStartRecord(recordDir), { role: 'voter', tokenHash: 't' })
  t.same(readdirSync(recordDir), ['last-start.json'])
})

t.test('nothing is recorded unless the voter is still serving once the token has been read', async t => {
  const laterViews: Record<string, ClusterView | undefined> = {
    'etcd has stopped': undefined,
    'there is no quorum': view([local], { stale: true }),
    'the member is a learner': view([{ ...local, isLearner: true }])
  }
  for (const [situation, later] of Object.entries(laterViews)) {
    const recordDir = t.testdir(DURING_JOIN)
    await trackVoter(attach(recordDir), { latest: () => SERVING, refresh: async () => later })
    t.has(await readStartRecord(recordDir), { role: 'joiner' }, situation)
  }
})

t.test('the record keeps the CA and the other controllers from when there last were any', async t => {
  const recordDir = t.testdir({ pki: { 'ca.crt': 'first line\nsecond line\n' } })
  const second = voter('b', { peerUrls: ['https://192.0.2.2:2380'] })
  const third = voter('c', { peerUrls: ['https://[2001:db8::3]:2380'] })
  const steps: Array<[situation: string, others: ClusterView['members'], recorded: string[]]> = [
    ['alone', [], []],
    ['a learner that has not started', [{ ...second, isLearner: true, name: '', clientUrls: [] }], []],
    ['a learner that has started', [{ ...second, isLearner: true }], ['https://192.0.2.2:9444']],
    ['a replacement', [third], ['https://[2001:db8::3]:9444']],
    ['alone again, as after a restore', [], ['https://[2001:db8::3]:9444']]
  ]
  for (const [situation, others, recorded] of steps) {
    const current = view([local, ...others])
    await trackVoter(attach(recordDir), { latest: () => current, refresh: async () => current })
    t.strictSame((await readStartRecord(recordDir))?.otherControllers, recorded, situation)
  }
  t.equal((await readStartRecord(recordDir))?.caCert, 'first line\nsecond line\n')
})
