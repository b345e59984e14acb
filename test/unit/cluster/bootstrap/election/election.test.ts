/** The election's statements, files and polls, over real TLS on loopback. */
import { cp, writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { requestVerified } from '../../../../../src/api/client/http.ts'
import {
  ballotPath, closeBallot, keepInMemory, openBallot
} from '../../../../../src/cluster/bootstrap/election/ballot-file.ts'
import type { BallotStore } from '../../../../../src/cluster/bootstrap/election/ballot-file.ts'
import { holdElection } from '../../../../../src/cluster/bootstrap/election/election.ts'
import type { Election } from '../../../../../src/cluster/bootstrap/election/election.ts'
import { randomId } from '../../../../../src/cluster/bootstrap/election/ids.ts'
import { serveStatement } from '../../../../../src/cluster/bootstrap/election/listener.ts'
import type { ElectionReport } from '../../../../../src/cluster/bootstrap/election/report.ts'
import { decideElection } from '../../../../../src/cluster/bootstrap/election/rules.ts'
import { decodeStatement, encodeStatement } from '../../../../../src/cluster/bootstrap/election/statement.ts'
import { listPeerUrls, survey } from '../../../../../src/cluster/bootstrap/election/survey.ts'
import { peerName } from '../../../../../src/config/parse.ts'
import { LockkeeperError } from '../../../../../src/lib/errors.ts'
import { findFreePort } from '../../../../../src/member/etcd/free-port.ts'
import { createCa, issueCertificate } from '../../../../../src/pki/certificates.ts'
import { collectMalformedFiles } from '../../../support/malformed-files.ts'
import { scratchDirectory } from '../../../../support/scratch.ts'
import { until } from '../../../../support/until.ts'

const { signal } = new AbortController()
const ca = await createCa('cluster')
const TERMS = { electionId: randomId(), expect: 2 }

interface Host {
  readonly url: string
  readonly processId: string
  readonly ballots: BallotStore
}

async function startHost (t: Test, issuer = ca): Promise<Host> {
  const port = await findFreePort()
  const host = { url: `https://127.0.0.1:${port}`, processId: randomId(), ballots: keepInMemory() }
  t.teardown(await serveStatement({
    listen: { host: '127.0.0.1', port },
    ca: issuer,
    names: [],
    readStatement: () => ({ ...TERMS, ...host.ballots.read(), node: 'n', processId: host.processId })
  }))
  return host
}

async function startServer (t: Test, commonName: string, headers: Record<string, string>): Promise<string> {
  const port = await findFreePort()
  const tls = await issueCertificate(ca, { commonName, names: ['another.example'], usages: ['server'] })
  const server = createServer(tls, (_request, response) => response.writeHead(200, headers).end('ok'))
  t.teardown(() => server.close())
  server.listen(port, '127.0.0.1')
  return `https://127.0.0.1:${port}`
}

function toElection (host: Host, group: readonly Host[]): Election {
  const search = { urls: group.map(({ url }) => url), ca: ca.cert }
  const window = { opensAtMs: 0, closesAtMs: Infinity }
  return { ...TERMS, ...host, search, window, readDialers: () => [], signal }
}

t.test('a statement is valid only as it was signed, for one nonce and one CA', async t => {
  const statement =
    { ...TERMS, diskId: randomId(), role: 'candidate', promise: randomId(), node: 'n', processId: randomId() } as const
  const nonce = randomId()
  const text = encodeStatement(statement, nonce, ca.key)
  t.strictSame(decodeStatement(text, nonce, ca.cert), statement)
  t.equal(decodeStatement(text, randomId(), ca.cert), undefined)
  t.equal(decodeStatement(text, nonce, (await createCa('cluster')).cert), undefined)
  t.equal(decodeStatement('ok', nonce, ca.cert), undefined)
  const changes =
    { electionId: nonce, expect: 3, diskId: nonce, role: 'withdrawn', promise: undefined, node: 'm', processId: nonce }
  for (const [field, value] of Object.entries(changes)) {
    t.equal(decodeStatement(JSON.stringify({ ...JSON.parse(text), [field]: value }), nonce, ca.cert), undefined, field)
  }
})

t.test('a poll tells servers, empty hosts, other CAs, silence and this host apart', async t => {
  const [self, other, foreign] = [await startHost(t), await startHost(t), await startHost(t, await createCa('other'))]
  const kinds = {
    [self.url]: 'self',
    [other.url]: 'host',
    [foreign.url]: 'unverified',
    [await startServer(t, 'lockkeeper', { server: 'lockkeeper' })]: 'server',
    [await startServer(t, 'lockkeeper', {})]: 'unverified',
    [await startServer(t, 'balancer', {})]: 'silent',
    [`https://127.0.0.1:${await findFreePort()}`]: 'silent'
  }
  const search = { urls: Object.keys(kinds), ca: ca.cert }
  const sightings = await until('a poll has no timeout', async () => {
    const polled = await survey(search, self.processId, signal)
    return !polled.some(sighting => sighting.kind === 'silent' && sighting.detail === 'timed out') && polled
  })
  t.same(sightings.map(({ url, kind }) => [url, kind]), Object.entries(kinds))
})

t.test('a server is the group\'s only if its certificate has a name from the token', async t => {
  const urls = [await startServer(t, 'lockkeeper', { server: 'lockkeeper' })]
  const poll = async (...serverNames: string[]): Promise<unknown> => until('a poll has no timeout', async () => {
    const [sighting] = await survey({ urls, ca: ca.cert, serverNames }, randomId(), signal)
    return sighting?.kind !== 'silent' && sighting
  })
  t.has(await poll('10.0.0.1', 'another.example'), { kind: 'server' })
  t.has(await poll('group.example'), { kind: 'unverified', cause: 'name' })
})

t.test('a dialer delays a host only while it dials, and the host reports it', async t => {
  const host = await startHost(t)
  const reports: ElectionReport[] = []
  const { step } = await holdElection({
    ...toElection(host, []),
    expect: 1,
    readDialers: () => reports.length === 0 ? ['10.0.0.19'] : [],
    async onReport (report) { reports.push(report) }
  }, decideElection)
  t.same(step, { kind: 'found' })
  t.match(reports, [{ reason: 'dialed', hosts: [{ role: 'candidate' }], message: { summary: '10.0.0.19' } }])
})

t.test('an empty host is alive, but is not ready and admits no joiner', async t => {
  const { url } = await startHost(t)
  const request = async (path: string): ReturnType<typeof requestVerified> =>
    requestVerified(new URL(url + path), ca.cert, { signal })
  t.has(await request('/livez'), { status: 200, text: 'ok' })
  t.has(await request('/readyz'), { status: 503 })
  t.has(await request('/v1beta1/etcd/members'), { status: 503, headers: { 'retry-after': '1' } })
})

t.test('two hosts elect the lower one, and the other says for whom it waits', async t => {
  const group = [await startHost(t), await startHost(t)]
  const [lower, higher] =
    group.toSorted((a, b) => a.ballots.read().diskId < b.ballots.read().diskId ? -1 : 1) as [Host, Host]
  const stop = new AbortController()
  const waiting = holdElection({ ...toElection(higher, group), signal: stop.signal }, decideElection)
  const { step } = await holdElection(toElection(lower, group), decideElection)
  t.same(step, { kind: 'found' })
  t.has(lower.ballots.read(), { role: 'founder' })
  stop.abort(new LockkeeperError('timed out', { code: 'Timeout' }))
  await t.rejects(waiting, { code: 'Timeout', message: /^timed out while waiting for n \(127.0.0.1:\d+\) to create/ })
})

t.test('a ballot survives a restart, but not a copy to another host', async t => {
  const directory = scratchDirectory(t)
  const read = async (name = 'a'): Promise<unknown> => (await openBallot(directory, TERMS.electionId, name)).read()
  const ballot = { diskId: randomId(), role: 'withdrawn', promise: randomId() } as const
  const store = await openBallot(directory, TERMS.electionId, 'a')
  const written = store.write(ballot)
  t.has(store.read(), { role: 'candidate' }, 'no other host sees it before it is stored')
  await written
  t.has(await read(), ballot)
  t.notHas(await read('b'), { diskId: ballot.diskId })
  await closeBallot(directory)
  t.has(await read(), { ...ballot, role: 'joiner' })
})

t.test('a ballot survives a new name only on the same machine, and in the same directory', async t => {
  const root = scratchDirectory(t)
  const open = async (directory: string, name: string, uuid: string): Promise<BallotStore> => {
    await writeFile(join(root, 'uuid'), uuid)
    return openBallot(join(root, directory), TERMS.electionId, name, join(root, 'uuid'))
  }
  const diskId = randomId()
  const founder = { diskId, role: 'founder', promise: diskId } as const
  await (await open('original', 'a', 'machine')).write(founder)
  await cp(join(root, 'original'), join(root, 'copy'), { recursive: true })
  t.has((await open('original', 'b', 'machine')).read(), founder)
  t.notHas((await open('original', 'b', 'clone')).read(), { diskId })
  t.notHas((await open('copy', 'b', 'machine')).read(), { diskId })
  await (await open('unknown', 'a', '')).write(founder)
  t.notHas((await open('unknown', 'b', '')).read(), { diskId }, 'without a UUID, only the name tells a clone')
})

t.test('a host whose ballot is damaged only joins', async t => {
  const directory = scratchDirectory(t)
  await writeFile(ballotPath(directory), '{"diskId":')
  const warnings = collectMalformedFiles()
  t.has((await openBallot(directory, TERMS.electionId)).read(), { role: 'joiner' })
  t.match(warnings, [ballotPath(directory)])
})

t.test('--peers takes names and addresses, whose port defaults to this host\'s', async t => {
  const peers = ['etcd.example.com', 'a:443', '10.0.0.1', '10.0.0.1:19443', 'fd00::1', '[fd00::1]:1'].map(peerName)
  t.same(listPeerUrls(peers, 9443).map(url => url.slice('https://'.length)),
    ['etcd.example.com:9443', 'a:443', '10.0.0.1:9443', '10.0.0.1:19443', '[fd00::1]:9443', '[fd00::1]:1'])
  for (const text of ['https://a', 'a/b', 'a:0', 'a:65536', '*.a', 'a b', ':9443', '[a]:1', 'fe80::1%eth0']) {
    t.throws(() => peerName(text), /Expected a host name/, text)
  }
})
