import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import { checkNotSuperseded, fetchPeerReports, isReportedRemoved, withPeerClient } from '../../../src/member/peers.ts'
import type { PeerReports, PeerUrlLists } from '../../../src/member/peers.ts'
import type { MemberFile } from '../../../src/member/state-file.ts'

const CLOSED_URL = 'http://127.0.0.1:1'
const MEMBER: MemberFile = {
  node: 'm4', peerUrl: CLOSED_URL, clientUrl: 'http://127.0.0.1:2', phase: 'started', memberId: 'ff', clusterId: 'c1'
}

/** Starts a fake peer that lists the given member IDs, and returns its peer URLs. */
async function startPeer (t: Test, memberIds: readonly number[], clusterId = 'c1'): Promise<string[]> {
  const server = createServer((_request, response) => {
    response.setHeader('x-etcd-cluster-id', clusterId)
    response.end(JSON.stringify(memberIds.map(id => ({ id, peerURLs: [] }))))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => server.close())
  return [`http://127.0.0.1:${(server.address() as AddressInfo).port}`]
}

async function fetchReports (...peers: PeerUrlLists): Promise<PeerReports> {
  return withPeerClient({}, async client => fetchPeerReports(client, peers))
}

t.test('a member counts as removed only if a majority of its peers do not list it', async t => {
  const isRemoved = async (...peers: PeerUrlLists) => isReportedRemoved(MEMBER, await fetchReports(...peers))
  const listing = await startPeer(t, [1, 0xff])
  const omitting = await startPeer(t, [1])
  t.equal(await isRemoved(listing, omitting, omitting), true)
  t.equal(await isRemoved(listing, listing, omitting), false, 'a minority may be lagging')
  t.equal(await isRemoved(listing, [...omitting, ...omitting]), false, 'a peer with two URLs counts once')
  t.equal(await isRemoved(omitting, [CLOSED_URL], [CLOSED_URL]), false, 'unreachable peers are not evidence')
  t.equal(await isRemoved(await startPeer(t, [])), false, 'a peer that has not replayed its log is not evidence')
  t.equal(await isRemoved(await startPeer(t, [1], 'c2')), false, 'a foreign peer is not evidence')
})

t.test('a cluster counts as superseded only if foreign peers make quorum impossible', async t => {
  const peer = await startPeer(t, [0xff])
  const foreignPeer = await startPeer(t, [1], 'c2')
  const check = async (...peers: PeerUrlLists) => { checkNotSuperseded(MEMBER, await fetchReports(...peers), 'join') }
  await t.resolves(check(peer, peer, foreignPeer))
  await t.rejects(check(peer, foreignPeer, foreignPeer), { code: 'ClusterSuperseded', message: /cluster c2/ })
})
