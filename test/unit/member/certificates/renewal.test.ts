import { EventEmitter, once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import t from 'tap'
import type { Test } from 'tap'
import { ensureCertificates, renewCertificate } from '../../../../src/member/certificates/renewal.ts'
import type { JoinEvent } from '../../../../src/member/events.ts'
import { assessAddresses } from '../../../../src/member/identity/address-probe.ts'
import { assessAddressesLocally } from '../../../../src/member/identity/addresses.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { createCa, issueCertificate, signCertificate } from '../../../../src/pki/certificates.ts'
import { parseCsr } from '../../../../src/pki/csr.ts'
import { readPair, writePair } from '../../../../src/pki/files.ts'
import type { KeyPairPaths } from '../../../../src/pki/files.ts'
import { localNames } from '../../../../src/pki/leaf.ts'
import { storeCas } from '../../../../src/pki/trust/member-store.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { joinPlatform } from '../fixtures.ts'

const DAY_MS = 24 * 3_600_000
const HOST = '127.0.0.1'
const ca = await createCa('etcd-ca', new Date(Date.now() - 500 * DAY_MS))
const profile = { commonName: HOST, names: localNames([HOST]), usages: ['server', 'client'] } as const

/**
 * Sets up a signing server and a member whose certificate is `ageDays` old. A listener for `signed` on `signer` gets a
 * function that sends the response, and so delays it.
 */
async function setUp (t: Test, ageDays: number) {
  const signer = new EventEmitter()
  const server = createServer(await issueCertificate(ca, profile), (request, response) => {
    void json(request).then(async body => {
      const csr = await parseCsr((body as { request: string }).request)
      const certificate = csr.ok && await signCertificate(ca, csr.publicKey, profile)
      const respond = (): void => { response.end(JSON.stringify({ certificate, ca: ca.cert })) }
      if (!signer.emit('signed', respond)) respond()
    })
  }).listen(0, HOST)
  await once(server, 'listening')
  t.teardown(() => server.close())

  const memberDir = new MemberDir(scratchDirectory(t))
  const pkiDir = memberDir.join('pki')
  const files = { cert: join(pkiDir, 'etcd.crt'), key: join(pkiDir, 'etcd.key') }
  await storeCas(memberDir, { ca: { cert: ca.cert, key: undefined }, clusterCa: undefined })
  const issued = await issueCertificate(ca, profile, new Date(Date.now() - ageDays * DAY_MS))
  for (const pair of [files, memberDir.leafFiles('client')]) await writePair(pair, issued)
  const member: AdmittedMember = {
    node: 'a',
    peerUrl: `https://${HOST}:2380`,
    clientUrl: `https://${HOST}:2379`,
    phase: 'joined',
    memberId: 'a',
    clusterId: 'c',
    secret: 'secret',
    server: { urls: [`https://${HOST}:${(server.address() as AddressInfo).port}`], ca: ca.cert },
    etcd: { endpoint: '', ca: join(pkiDir, 'ca.crt'), ...files }
  }
  const events: JoinEvent[] = []
  const onEvent = (event: JoinEvent): void => { events.push(event) }
  const context = { memberDir, onEvent, platform: joinPlatform(memberDir) }
  return { server, signer, pkiDir, files, member, events, context }
}

t.test('replaces lost certificates through the server', async t => {
  const { pkiDir, files, member, context } = await setUp(t, 0)
  await rm(pkiDir, { recursive: true })
  t.match(await ensureCertificates(context, member), { ca: join(pkiDir, 'ca.crt'), peer: files })
  t.ok(await readPair(files))
})

t.test('writes no key if the member leaves while it waits for the server', async t => {
  const { signer, files, member, context } = await setUp(t, 0)
  await rm(files.key)
  const signed = once(signer, 'signed')
  const renewal = renewCertificate(context.platform, member, 'periodic', assessAddressesLocally)
  const [respond] = await signed as [() => void]
  await writeMemberFile(context.memberDir, { ...member, phase: 'left' })
  respond()
  t.match(await renewal, { message: /has left/ })
  t.notOk(existsSync(files.key))
})

t.test('leaves the renewal of a valid certificate to the sync, so that a start waits for no server', async t => {
  const { server, files, member, events, context } = await setUp(t, 300)
  const before = await readPair(files)
  t.ok(await ensureCertificates(context, member))
  t.same([await readPair(files), events], [before, []])
  server.close()
  const failure = await renewCertificate(context.platform, member, 'periodic', assessAddresses)
  t.match(failure, { message: /etcd\.crt .*expires.*ECONNREFUSED/ })
})

t.test('a member starts with an expired certificate, and explains how to replace it without a server', async t => {
  const { member, events, context } = await setUp(t, 400)
  const withoutSecret = { ...member, secret: undefined }
  t.ok(await ensureCertificates(context, withoutSecret))
  t.match(events, [{ code: 'CertificateRenewalFailed', message: /CA key.*pki\/ca\.key.*--move-aside a / }])
  await storeCas(context.memberDir, { ca, clusterCa: undefined })
  await ensureCertificates(context, withoutSecret)
  t.equal(events.length, 1, 'signs locally once the CA key is copied')
})

t.test('reports an unreadable key as a read error, not as missing', async t => {
  const { files, member, context } = await setUp(t, 0)
  // Root ignores file modes, so provoke EISDIR instead of EACCES.
  await rm(files.key)
  await mkdir(files.key)
  t.match(await renewCertificate(context.platform, { ...member, secret: undefined }, 'startup', assessAddresses), {
    message: /etcd\.key.*EISDIR/
  })
})

const LOSSES = [
  { loss: 'an empty certificate', isKeyKept: true, cause: async ({ cert }: KeyPairPaths) => writeFile(cert, '') },
  { loss: 'a deleted key', isKeyKept: false, cause: async ({ key }: KeyPairPaths) => rm(key) }
]

for (const { loss, isKeyKept, cause } of LOSSES) {
  t.test(`a renewal whose response is late does not undo the repair of ${loss}`, async t => {
    // The first request has to outlast a whole renewal, however long that takes on a busy machine.
    t.capture(AbortSignal, 'timeout', () => new AbortController().signal)
    const { signer, files, member, context } = await setUp(t, 300)
    const renew = async (): Promise<unknown> =>
      renewCertificate(context.platform, member, 'periodic', assessAddressesLocally)
    const before = await readPair(files)
    const late = renew()
    const [respond] = await once(signer, 'signed') as [() => void]
    await cause(files)
    t.equal(await renew(), undefined)
    const repaired = await readPair(files)
    t.equal(repaired?.key === before?.key, isKeyKept)

    respond()
    t.equal(await late, undefined)
    t.equal((await readPair(files))?.key, repaired?.key)
  })
}

t.test('a late renewal never stores its certificate beside another key', async t => {
  const { signer, files, member, context } = await setUp(t, 300)
  const renew = async (): Promise<unknown> =>
    renewCertificate(context.platform, member, 'periodic', assessAddressesLocally)
  const late = renew()
  const [respond] = await once(signer, 'signed') as [() => void]
  const other = await issueCertificate(ca, profile)
  await writePair(files, other)
  respond()
  t.equal(await late, undefined)
  t.same(await readPair(files), other)
})

t.test('a late renewal does not bring back a key that was erased', async t => {
  const { signer, files, member, context } = await setUp(t, 300)
  const late = renewCertificate(context.platform, member, 'periodic', assessAddressesLocally)
  const [respond] = await once(signer, 'signed') as [() => void]
  for (const file of [files.key, files.cert]) await rm(file)
  respond()
  t.match(await late, { message: /cannot renew .*etcd\.crt.*removed/ })
  t.equal(await readPair(files), undefined)
})
