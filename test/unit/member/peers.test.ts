import t from 'tap'
import type { Test } from 'tap'
import { once } from 'node:events'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import type { MemberFile } from '../../../src/member/state-file.ts'
import { isRemoved } from '../../../src/member/peers.ts'

const member: MemberFile = {
  node: 'm4', peerUrl: 'http://127.0.0.1:1', clientUrl: 'http://127.0.0.1:2', phase: 'started',
  memberId: 'ff', clusterId: 'c1'
}

/** A peer port that lists members with these IDs. @returns its URL */
async function peerPort (t: Test, ids: readonly number[], clusterId = 'c1'): Promise<string> {
  const server = http.createServer((_request, response) => {
    response.setHeader('x-etcd-cluster-id', clusterId)
    response.end(JSON.stringify(ids.map(id => ({ id, peerURLs: [] }))))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

t.test('a member counts as removed when most of the others do not list it', async t => {
  const [withIt, without, also] = await Promise.all([[1, 0xff], [1], [1]].map(async ids => peerPort(t, ids)))
  const [one, two, three] = [[withIt!], [without!], [also!]]
  t.equal(await isRemoved(member, [], [one, two, three]), true)
  t.equal(await isRemoved(member, [], [one, one, two]), false, 'one may not know of it yet')
  t.equal(await isRemoved(member, [], [one, one, [without!, also!]]), false, 'each has one voice, however many URLs')
  t.equal(await isRemoved(member, [], [two, [member.peerUrl], [member.peerUrl]]), false, 'the others may know better')
  t.equal(await isRemoved(member, [], [[await peerPort(t, [])]]), false, 'it has not read its log yet')
})

t.test('nor does what another cluster lists count, but most of the others there end the start', async t => {
  const [known, strange] = [[await peerPort(t, [0xff])], [await peerPort(t, [1], 'c2')]]
  t.equal(await isRemoved(member, [], [known, known, strange]), false)
  await t.rejects(isRemoved(member, [], [known, strange, strange]), { message: /the others are now the cluster c2/ })
})
