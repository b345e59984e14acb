import t from 'tap'
import { observe, toObservedMembers } from '../../../../src/admission/rules/observe.ts'
import type { ObservedMember } from '../../../../src/admission/rules/types.ts'
import type { EtcdHttpClient, EtcdHttpResult } from '../../../../src/etcd/probe/http-client.ts'
import type { MemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import { fetchSettings } from '../../../../src/etcd/probe/member-settings.ts'
import { fetchMetrics, parseMetrics } from '../../../../src/etcd/probe/metrics.ts'
import { createProber } from '../../../../src/etcd/probe/prober.ts'
import type { StatusReply } from '../../../../src/etcd/probe/status.ts'
import { fail, memberId } from '../../../../src/lib/etcd.ts'
import { voter } from '../../../support/views.ts'

const status: MemberClients['status'] = async () => ({ ok: false, failure: { kind: 'never-sent', message: '' } })
const endpointStatus: MemberClients['endpointStatus'] = async () => fail('never-sent', '')
const cachedMetrics: MemberClients['cachedMetrics'] = async () => undefined

/** Responds as the host name describes. */
async function respond (url: string, path: string): Promise<EtcdHttpResult> {
  if (url.includes('alert')) return 'unidentified'
  const ids = url.includes('alone') ? [1] : [1, 2]
  const text = {
    '/metrics': 'etcd_server_quota_backend_bytes 8e+09',
    '/members': JSON.stringify(ids.map(id => ({ id, peerURLs: [] })))
  }[path] ?? '{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}'
  const contentType = path === '/leases/internal' ? 'application/protobuf' : undefined
  const payload = { status: 200, text, contentType, clusterId: url.includes('foreign') ? '2' : '1', date: '' }
  if (url.includes('trusted')) return { isVerified: true, validity: undefined, ...payload }
  const tlsError = url.startsWith('http:') ? undefined : 'is invalid'
  return { isVerified: false, unverified: payload, cert: undefined, tlsError, hasUnknownCa: url.includes('unknown-ca') }
}

const httpClient = { get: respond, post: respond } as unknown as EtcdHttpClient

/** Probes a cluster whose members cannot be reached on their client ports. */
async function probe (...names: string[]): Promise<Array<ObservedMember & { hasLease: boolean | undefined }>> {
  const members = names.map((name, index) => ({
    id: memberId(String(index + 1)),
    name,
    peerUrls: [`${name.includes('plain') ? 'http' : 'https'}://${name}:2380`],
    clientUrls: [],
    isLearner: name.includes('learner')
  }))
  const prober = createProber({ status, endpointStatus, cachedMetrics } as MemberClients, httpClient)
  const observations = observe(new Map(), members, await prober.probe({ members, clusterId: '1' }, 1_000), 0)
  return Promise.all(toObservedMembers(members, observations, 0).map(async member => {
    return { ...member, hasLease: await prober.hasLease(member, '1', 1_000) }
  }))
}

const probeTlsErrors = async (...names: string[]): Promise<unknown> =>
  (await probe(...names)).map(({ tlsError }) => tlsError)

t.test('reports every TLS error except an unknown CA', async t => {
  t.strictSame(await probeTlsErrors('trusted', 'expired', 'unknown-ca'), [undefined, 'is invalid', undefined])
})

t.test('reports no TLS errors until a voter presents a trusted certificate', async t => {
  t.strictSame(await probeTlsErrors('expired', 'unknown-ca'), [undefined, undefined])
})

t.test('among verified voters, an unverified member is kept but not relied on', async t => {
  for (const name of ['unknown-ca', 'expired', 'alert']) {
    const [unverified, voter] = await probe(name, 'trusted')
    t.has(unverified, { alive: true, ready: false, hasLease: undefined, version: undefined }, name)
    t.has(voter, { ready: true, hasLease: true, version: '3.5.16' })
  }
})

t.test('among verified voters, only a verified member can turn out to be foreign', async t => {
  const members = await probe('trusted', 'trusted-foreign', 'unknown-ca-foreign')
  t.same(members.map(({ peer }) => peer), ['member', 'foreign', 'unreachable'])
})

t.test('takes responses at face value in a cluster whose voters cannot be verified', async t => {
  for (const name of ['plain', 'unknown-ca']) {
    const members = await probe(name, `${name}-foreign`, 'trusted-learner')
    t.has(members, [{ ready: true, hasLease: true }, { peer: 'foreign' }])
  }
  t.has(await probe('alert'), [{ ready: true }])
})

t.test('ignores metrics and flags from a client port that fails verification', async t => {
  for (const fetch of [fetchMetrics, fetchSettings]) {
    t.equal(await fetch(httpClient, 'https://unknown-ca:2379', 1_000), undefined)
    for (const url of ['https://trusted:2379', 'http://plain:2379']) t.ok(await fetch(httpClient, url, 1_000))
  }
})

t.test('nothing that another cluster says counts for a member with the same ID', async t => {
  const foreign = { peer: 'foreign', hasStatus: false }
  const cases = {
    'another cluster ID on both ports': ['trusted-foreign', '2', foreign],
    'another cluster ID, and a peer port that rejects this host': ['alert', '2', foreign],
    'a Status from the metrics, which have no cluster ID': ['trusted-foreign', undefined, foreign],
    'the same cluster ID, and no other member': ['trusted-alone', '1', foreign],
    'the real member': ['trusted', '1', { peer: 'member', hasStatus: true }],
    'the real member, whose peer URL leads elsewhere': ['trusted-foreign', '1', { peer: 'foreign', hasStatus: true }]
  } as const
  for (const [name, [host, clusterId, expected]] of Object.entries(cases)) {
    const member = voter('m1', { id: memberId('1'), peerUrls: [`https://${host}:2380`] })
    const header = { member_id: member.id, ...clusterId && { cluster_id: clusterId } }
    const position = { raftIndex: '9', raftAppliedIndex: '9' }
    const reply = { header, leader: '2', version: '3.6.17', dbSize: '1', errors: [], ...position }
    const status: MemberClients['status'] = async () => ({ ok: true, value: reply })
    const prober = createProber({ status, endpointStatus, cachedMetrics } as MemberClients, httpClient)
    const result = (await prober.probe({ members: [member, voter('m2')], clusterId: '1' }, 1_000)).get(member.id)
    t.same({ peer: result?.peer, hasStatus: result?.status !== undefined }, expected, name)
  }
})

t.test('etcd 3.3 has no learners, and is neither behind nor disconnected for lack of newer fields', async t => {
  const member = voter('m1', { id: memberId('1'), peerUrls: ['https://alert:2380'] })
  const cachedMetrics: MemberClients['cachedMetrics'] = async () => parseMetrics('')
  for (const [version, expected] of [['3.3.15', [false, 9n, undefined]], ['3.4.0', [true, 0n, []]]] as const) {
    const position = { raftIndex: '9', raftAppliedIndex: '0' }
    const reply = { header: { member_id: member.id }, leader: '1', version, dbSize: '1', errors: [], ...position }
    const status: MemberClients['status'] = async () => ({ ok: true, value: reply })
    const prober = createProber({ status, endpointStatus, cachedMetrics } as MemberClients, httpClient)
    const result = (await prober.probe({ members: [member], clusterId: '1' }, 1_000)).get(member.id)
    const actual = [result?.supportsLearners, result?.status?.raftAppliedIndex, result?.connectedPeers]
    t.strictSame(actual, expected, version)
  }
})

t.test('an endpoint that runs etcd 3.3 is found although another voter reveals a newer version', async t => {
  const members = ['alert', 'trusted'].map(name => voter(name, { clientUrls: [], peerUrls: [`https://${name}:2380`] }))
  const reply = { header: { member_id: members[0]!.id }, version: '3.3.15' } as unknown as StatusReply
  const endpointStatus: MemberClients['endpointStatus'] = async () => ({ ok: true, value: reply })
  const prober = createProber({ status, endpointStatus, cachedMetrics } as MemberClients, httpClient)
  const probes = await prober.probe({ members, clusterId: '1' }, 1_000)
  t.strictSame([...probes.values()].map(({ supportsLearners }) => supportsLearners), [false, true])
})

t.test('only a voter on etcd 3.5 or later shows that a voter with a hidden version has learners', async t => {
  const cases = [['3.4.16', false, undefined], ['3.5.0', false, true], ['3.6.17', true, undefined]] as const
  for (const [version, isLearner, expected] of cases) {
    const hidden = { clientUrls: [], peerUrls: ['https://alert:2380'] }
    const members = [voter('m1', hidden), voter('m2', { ...hidden, isLearner })]
    const reply = { header: { member_id: members[1]!.id }, version } as unknown as StatusReply
    const endpointStatus: MemberClients['endpointStatus'] = async () => ({ ok: true, value: reply })
    const prober = createProber({ status, endpointStatus, cachedMetrics } as MemberClients, httpClient)
    const probes = await prober.probe({ members, clusterId: '1' }, 1_000)
    t.equal(probes.get(members[0]!.id)?.supportsLearners, expected, version)
    const later = await prober.probe({ members: [voter('m3', hidden)], clusterId: '1' }, 1_000)
    t.equal([...later.values()][0]?.supportsLearners, expected, `${version}, in a round without that voter`)
  }
})

t.test('the endpoint is asked for a hidden version during the probes, and otherwise only once', async t => {
  for (const [host, expected] of [['alert', ['endpoint', 'member']], ['trusted', ['member']]] as const) {
    const members = [voter('m1', { peerUrls: [`https://${host}:2380`] })]
    const calls: string[] = []
    const record = (call: string) => async () => {
      calls.push(call)
      return fail('never-sent', '')
    }
    const clients = { status: record('member'), endpointStatus: record('endpoint'), cachedMetrics }
    const prober = createProber({ ...clients, failsTls: async () => true } as unknown as MemberClients, httpClient)
    for (let round = 0; round < 2; round++) await prober.probe({ members, clusterId: '1' }, 1_000, 'strict')
    t.same(calls, ['endpoint', 'member', ...expected], host)
  }
})
