/** Tests which joiners may replace a dead voter without waiting for --replace-after. */
import t from 'tap'
import type { JoinRecord, JoinRequest } from '../../../src/admission/rules/types.ts'
import { createAdoptedRecord, updateRecord } from '../../../src/admission/state/records.ts'
import { renderSections } from '../../../src/api/page/sections.ts'
import { collectFindings } from '../../../src/api/status/cluster-findings.ts'
import { reportReplacements } from '../../../src/api/status/countdowns.ts'
import { setUp } from '../support/admission.ts'
import type { AdmissionFixture } from '../support/admission.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { fakePeerUrl, policy, request, voter } from '../../support/views.ts'

const m3 = voter('m3')
const M3_ADDRESS = '10.0.0.3'
const M3_URL = `https://${M3_ADDRESS}:2380`
const ALIAS_URL = 'https://alias.example:2380'
const CHALLENGE = { challenge: 'key' }
const SOURCE = { sourceAddress: M3_ADDRESS }
const LONG_HOLD = { holdMs: 30_000 }

/** Sets up three voters, of which m3 has just gone down. Both `CHALLENGE` and `SOURCE` are valid proofs. */
async function setUpLostVoter (t: Teardown): Promise<AdmissionFixture> {
  const cluster = createFakeCluster([voter('m1'), voter('m2'), m3])
  cluster.hosts.set('m3.example', M3_ADDRESS)
  cluster.peerPorts.set(m3.id, 'unreachable')
  cluster.challenges.set(M3_URL, 'key')
  cluster.closedPorts.add(M3_URL)
  return setUp(t, { cluster })
}

async function writeRecord (cluster: FakeCluster, fields: Partial<JoinRecord>): Promise<void> {
  await updateRecord(cluster, m3.id, () => ({ ...createAdoptedRecord(m3, ''), ...fields }))
}

for (const [proof, delayMs] of [[CHALLENGE, 10_000], [SOURCE, 20_000]] as const) {
  t.test(`replaces a voter after ${delayMs} ms if its host is verified by ${Object.keys(proof).join()}`, async t => {
    const { cluster, join } = await setUpLostVoter(t)
    const call = join(request('m3', proof), LONG_HOLD)
    await cluster.clock.advance(delayMs - 1)
    t.same(cluster.changes, [])
    await cluster.clock.advance(3_000)
    t.same(cluster.changes, [`remove ${m3.id}`, `add ${fakePeerUrl('m3')}`])
    t.match(call.result, { kind: 'member' })
  })
}

const IMPOSTORS: Record<string, readonly [Partial<JoinRequest>, ((cluster: FakeCluster) => unknown)?]> = {
  'fails the challenge, even from the right address': [{ ...SOURCE, challenge: 'other' }],
  'calls from another address':
    [{ sourceAddress: '10.0.0.9' }, ({ closedPorts }) => closedPorts.add('https://10.0.0.9:2380')],
  'calls from the address of a partitioned voter': [SOURCE, ({ closedPorts }) => closedPorts.clear()],
  'calls from an address that two members share': [SOURCE, ({ hosts }) => hosts.set('m2.example', M3_ADDRESS)],
  'poses as k0s to replace a member that has a secret': [SOURCE, cluster => writeRecord(cluster, { secretHash: 's' })],
  'calls from loopback': [{ sourceAddress: '127.0.0.1' }, ({ hosts, closedPorts }) => {
    hosts.set('m3.example', '127.0.0.1')
    closedPorts.add('https://127.0.0.1:2380')
  }],
  'answers the challenge under a name that resolves to both hosts': [
    { peerUrl: ALIAS_URL, peerAddress: ALIAS_URL, challenge: 'other' },
    cluster => {
      const { resolveHost } = cluster
      cluster.resolveHost = async host => host === 'alias.example' ? [M3_ADDRESS, '10.0.0.9'] : resolveHost(host)
      cluster.challenges.set('https://10.0.0.9:2380', 'other')
    }
  ]
}

for (const [behavior, [fields, arrange]] of Object.entries(IMPOSTORS)) {
  t.test(`applies --replace-after to a joiner that ${behavior}`, async t => {
    const { cluster, join } = await setUpLostVoter(t)
    await arrange?.(cluster)
    await cluster.clock.advance(30_000)
    const call = join(request('m3', fields), { holdMs: 0 })
    await cluster.clock.advance(100)
    t.match(call.result, { reason: 'ReplacementDelayed', detail: /in 4m30s,/ })
    t.same(cluster.changes, [])
  })
}

t.test('refuses an exhausted token even on the voter\'s host', async t => {
  const { cluster, join } = await setUpLostVoter(t)
  await writeRecord(cluster, { tokenId: 'spent' })
  await cluster.clock.advance(30_000)
  const call = join(request('m3', { ...CHALLENGE, token: { id: 'spent', node: 'm3', uses: 1 } }))
  await cluster.clock.advance(100)
  t.match(call.result, { reason: 'TokenExhausted' })
})

t.test('keeps a voter whose port reopens while the request is held', async t => {
  const { cluster, join } = await setUpLostVoter(t)
  join(request('m3', SOURCE), LONG_HOLD)
  await cluster.clock.advance(15_000)
  cluster.closedPorts.clear()
  await cluster.clock.advance(15_000)
  t.same(cluster.changes, [])
})

t.test('reports a waiting joiner and its time left until the voter recovers', async t => {
  const { cluster, views, join } = await setUpLostVoter(t)
  join('m3')
  await cluster.clock.advance(60_000)
  const view = (await views.refresh())!
  const nowMs = Date.parse(cluster.clock.date())
  t.match(reportReplacements(view, nowMs), [{ node: 'm3', verified: false, remainingSeconds: 240 }])
  t.match(collectFindings(view, policy, nowMs), [{ message: /can replace it in 4m\./ }])
  t.match(renderSections(view, policy).admission, /Waiting to rejoin.*m3/)
  t.equal(cluster.warnings.filter(({ event }) => event === 'replacement-delayed').length, 1)
  cluster.peerPorts.delete(m3.id)
  t.same(reportReplacements((await views.refresh())!), [])
})
