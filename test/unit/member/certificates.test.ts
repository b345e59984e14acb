import t from 'tap'
import type { Test } from 'tap'
import { once } from 'node:events'
import https from 'node:https'
import { rm } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import type { MemberFile } from '../../../src/member/state-file.ts'
import { memberCaFiles, clusterPkiPath, ensureTls, keepCas } from '../../../src/member/certificates.ts'
import { signCertificate, createCa, issueCertificate } from '../../../src/pki/certificates.ts'
import { parseCsr } from '../../../src/pki/csr.ts'
import { readPair, writePair } from '../../../src/pki/files.ts'
import { localNames } from '../../../src/pki/leaf.ts'
import { loadServerPki } from '../../../src/pki/server-pki.ts'

const DAY_MS = 24 * 3_600_000
const HOST = '127.0.0.1'
const ca = await createCa('etcd-ca', new Date(Date.now() - 500 * DAY_MS))
const leaf = { commonName: HOST, names: localNames([HOST]), usages: ['server', 'client'] } as const

/** A member whose certificate was issued so many days ago, and a server that signs until it is closed. */
async function site (t: Test, ageDays: number) {
  const server = https.createServer(await issueCertificate(ca, leaf), (request, response) => {
    void json(request).then(async body => {
      const csr = await parseCsr((body as { request: string }).request)
      const certificate = csr.ok && await signCertificate(ca, csr.publicKey, leaf)
      response.end(JSON.stringify({ certificate, ca: ca.cert }))
    })
  }).listen(0, HOST)
  await once(server, 'listening')
  t.teardown(() => server.close())
  const dataDir = t.testdir()
  const pki = join(dataDir, 'pki')
  const pair = { cert: join(pki, 'etcd.crt'), key: join(pki, 'etcd.key') }
  await keepCas(dataDir, { ca: { cert: ca.cert, key: undefined }, clusterCa: undefined })
  await writePair(pair, await issueCertificate(ca, leaf, new Date(Date.now() - ageDays * DAY_MS)))
  const member: MemberFile = {
    node: 'a',
    peerUrl: `https://${HOST}:2380`,
    clientUrl: `https://${HOST}:2379`,
    phase: 'joined',
    memberId: 'a',
    secret: 'secret',
    server: { url: `https://${HOST}:${(server.address() as AddressInfo).port}`, ca: ca.cert },
    etcd: { endpoint: '', ca: join(pki, 'ca.crt'), ...pair }
  }
  const warnings: string[] = []
  const ensure = async (own = member) => ensureTls(dataDir, own, why => { warnings.push(why) })
  return { server, pki, pair, member, warnings, ensure }
}

t.test('a member that has lost its certificates gets new ones from the server', async t => {
  const { pki, pair, ensure } = await site(t, 0)
  await rm(pki, { recursive: true })
  t.match(await ensure(), { ca: join(pki, 'ca.crt'), peer: pair })
  t.ok(await readPair(pair))
})

t.test('a certificate that cannot be renewed serves until it expires, and the member says so', async t => {
  const { server, warnings, ensure } = await site(t, 300)
  server.close()
  t.ok(await ensure())
  t.match(warnings, [/etcd\.crt has to be renewed \(it expires on .*\), but no answer from/])
})

t.test('a member whose certificate has expired is told how it comes back without a server', async t => {
  const { pki, member, ensure } = await site(t, 400)
  const noSecret = { ...member, secret: undefined }
  await t.rejects(ensure(noSecret), { message: /--move-aside a TOKEN.* or copy etcd's CA key .* to .*ca\.key/ })
  await keepCas(join(pki, '..'), { ca, clusterCa: undefined })
  t.ok(await ensure(noSecret), 'with the key it issues its own')
})

t.test('a server beside a member that was handed the CAs\' keys has the same ones as the first server', async t => {
  const root = t.testdir()
  const [first, member] = [join(root, 'first'), join(root, 'member')]
  const { serverCa, caFiles: handedOut } = await loadServerPki(first, undefined, undefined)
  const handed = { ca: await handedOut.readEtcdCa(), clusterCa: await handedOut.readClusterCa() }
  const files = { etcdCa: memberCaFiles(member), clusterPkiDir: clusterPkiPath(member) }
  const second = async () => loadServerPki(join(root, 'second'), undefined, { access: {}, receivedCas: files })

  await keepCas(member, handed)
  t.match((await second()).serverCa, serverCa, 'joiners can use both with one token')
  t.same(await (await second()).caFiles.readClusterCa(), handed.clusterCa)
  t.same(await (await second()).caFiles.readEtcdCa(), handed.ca)

  await keepCas(member, { ...handed, clusterCa: undefined })
  t.same((await second()).serverCa, handed.ca, 'where the first has no CA for servers, etcd\'s serves')
})

t.test('a member keeps its CA key when it recovers from data loss, but not when it joins afresh', async t => {
  const dataDir = t.testdir()
  const withoutKey = { ca: { cert: ca.cert, key: undefined }, clusterCa: undefined }
  await keepCas(dataDir, { ca, clusterCa: undefined })
  await keepCas(dataDir, withoutKey, true)
  t.same(await readPair(memberCaFiles(dataDir)), ca)
  await keepCas(dataDir, withoutKey)
  await t.rejects(readPair(memberCaFiles(dataDir)), { message: /ca\.key is missing/ })
})
