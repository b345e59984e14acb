import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import t from 'tap'
import { hostAddresses } from '../../../../../src/lib/net.ts'
import { buildMemberConfig, parseExtraFlags } from '../../../../../src/member/etcd/config.ts'
import { findFreePort } from '../../../../../src/member/etcd/free-port.ts'
import { findPreflightBlocker } from '../../../../../src/member/join/preflight/readiness.ts'
import type { PreflightBlocker } from '../../../../../src/member/join/preflight/readiness.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import type { MemberFile } from '../../../../../src/member/state/member-file.ts'
import { dryRunResponse } from '../../../../support/joiner.ts'
import { disableDns } from '../../../support/no-dns.ts'

const memberDir = new MemberDir(tmpdir())
const MEMBER: MemberFile = { node: 'a', peerUrl: 'https://a:2380', clientUrl: 'https://a:2379', phase: 'intended' }

async function findBlocker (dryRunFields: object, flags: string[] = []): Promise<PreflightBlocker | undefined> {
  const config = buildMemberConfig({ memberDir, extraFlags: parseExtraFlags(flags) }, MEMBER, undefined)
  return findPreflightBlocker(dryRunResponse(dryRunFields), config)
}

t.test('fails on the server\'s certificate error, unless the joiner needs no certificate', async t => {
  const fields = { canObtainCertificate: true, certificateError: 'the CA has expired' }
  await t.rejects(findBlocker(fields), { code: 'CaUnusable', message: 'the CA has expired' })
  t.equal(await findBlocker(fields, ['--peer-auto-tls']), undefined)
})

t.test('fails if the server cannot issue certificates', async t => {
  await t.rejects(findBlocker({ canObtainCertificate: false }), { code: 'CaKeyUnavailable', message: /--cert-dir/ })
})

t.test('blocks until every member is reachable on at least one URL', async t => {
  const peer = createServer((_request, response) => { response.end('{}') }).listen(0, '127.0.0.1')
  await once(peer, 'listening')
  t.teardown(() => { peer.close() })
  const openUrl = `http://127.0.0.1:${(peer.address() as AddressInfo).port}`
  const closedUrl = `https://127.0.0.1:${await findFreePort()}`
  t.equal(await findBlocker({ reachableMembers: [{ peerURLs: [closedUrl, openUrl] }] }), undefined)
  t.equal(await findBlocker({}), undefined, 'the server lists no members')
  t.match(await findBlocker({ reachableMembers: [{ peerURLs: [openUrl] }, { peerURLs: [closedUrl] }] }),
    { reason: 'PeerUnreachable', detail: new RegExp(`${closedUrl}.*firewall`) })
})

t.test('blocks if a member\'s host name does not resolve', async t => {
  disableDns(t)
  const blocker = await findBlocker({ reachableMembers: [{ peerURLs: ['https://m9.invalid:2380'] }] })
  t.match(blocker, { reason: 'PeerUnresolvable', detail: 'm9.invalid. Add it to DNS' })
})

t.test('does not call a name missing if no name server answers', async t => {
  disableDns(t, 'failed')
  const blocker = await findBlocker({ reachableMembers: [{ peerURLs: ['https://m9.invalid:2380'] }] })
  t.match(blocker, { reason: 'PeerUnresolvable', detail: 'm9.invalid. No name server answered' })
})

const ownAddress = hostAddresses().find(address => !address.includes(':'))

t.test('notices that a member\'s address is also its own', { skip: ownAddress === undefined }, async t => {
  const blocker = await findBlocker({ reachableMembers: [{ peerURLs: [`https://${ownAddress}:1`] }] })
  t.match(blocker, { reason: 'PeerUnreachable', detail: /dialed itself.*--peer-url/ })
})

t.test('blocks if the server cannot reach the joiner', async t => {
  const blocker = await findBlocker({ reason: 'JoinerUnreachable', detail: 'timed out' })
  t.match(blocker, { reason: 'JoinerUnreachable', detail: /^JoinerUnreachable: timed out.*--peer-url/ })
})

t.test('blocks if the database does not fit on the disk', async t => {
  const blocker = await findBlocker({ etcd: { dbSize: 1e15 } })
  t.match(blocker, { reason: 'InsufficientDiskSpace', detail: /1 PB .* [\d.]+ .B / })
  t.match(blocker?.detail, memberDir.path)
  t.equal(await findBlocker({ etcd: {} }), undefined)
})

t.test('reports a member whose peer URL cannot be parsed as unreachable', async t => {
  t.match(await findBlocker({ reachableMembers: [{ peerURLs: ['https://m9:99999'] }] }), { reason: 'PeerUnreachable' })
})
