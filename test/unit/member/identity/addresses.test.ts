/** Tests how renewal, `--move-aside` and `leave` treat a host whose addresses are not in the member's certificate. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import t from 'tap'
import type { Test } from 'tap'
import { renewCertificate } from '../../../../src/member/certificates/renewal.ts'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import type * as AddressProbe from '../../../../src/member/identity/address-probe.ts'
import { assessAddressesLocally } from '../../../../src/member/identity/addresses.ts'
import { probeSourceCheck } from '../../../../src/member/identity/source-check.ts'
import type * as MoveAside from '../../../../src/member/join/move-aside.ts'
import type * as Leave from '../../../../src/member/leave/leave.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import * as localMember from '../../../../src/member/storage/local-member.ts'
import {
  createCa, issueCertificate, MEMBER_PROFILE, signCertificate, subjectAltNames, validatePeerCertificate
} from '../../../../src/pki/certificates.ts'
import { parseCsr } from '../../../../src/pki/csr.ts'
import { writePair } from '../../../../src/pki/files.ts'
import { localPeerNames } from '../../../../src/pki/leaf.ts'
import { locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { storeCas } from '../../../../src/pki/trust/member-store.ts'
import { podPlatform } from '../../../../src/platforms/kubernetes/platform.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { mockSource } from '../../support/mock-source.ts'
import { describePod } from '../../../support/pod.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { joinPlatform } from '../fixtures.ts'

const DAY_MS = 24 * 3_600_000
const SRC = 'member'
/** Documentation addresses, which no host has. */
const [PEER_HOST, OTHER_ADDRESS] = ['203.0.113.3', '203.0.113.4']
const LOOPBACK = ['localhost', '127.0.0.1', '::1']
const ORIGINAL_NAMES = [...LOOPBACK, OTHER_ADDRESS, PEER_HOST]
const ca = await createCa('etcd-ca', new Date(Date.now() - 500 * DAY_MS))
const serverPair = await issueCertificate(ca, { ...MEMBER_PROFILE, names: LOOPBACK })

async function issue (ageDays: number) {
  return issueCertificate(ca, { ...MEMBER_PROFILE, names: ORIGINAL_NAMES }, new Date(Date.now() - ageDays * DAY_MS))
}

/** Starts a server that signs any request, and that hangs up after the handshake, like etcd, unless it `accepts`. */
async function listen (t: Test, accepts: (source?: string) => boolean): Promise<string> {
  const server = createServer({ ...serverPair, ca: ca.cert, requestCert: true, rejectUnauthorized: false })
  server.on('secureConnection', socket => { if (!accepts(socket.remoteAddress)) socket.destroy() })
  server.on('request', (request, response) => {
    void json(request).then(async body => {
      const csr = await parseCsr((body as { request: string }).request)
      const certificate = csr.ok && await signCertificate(ca, csr.publicKey, { ...MEMBER_PROFILE, names: csr.names })
      response.end(JSON.stringify({ certificate, ca: ca.cert }))
    }, () => response.end())
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close())
  return `https://127.0.0.1:${(server.address() as AddressInfo).port}`
}

t.test('only a verified peer accepts or rejects a source address', async t => {
  const url = await listen(t, source => source === '127.0.0.2')
  const credentials = { ...await issue(0), ca: ca.cert }
  t.equal(await probeSourceCheck(url, credentials, 10_000), 'rejected')
  t.equal(await probeSourceCheck(url, credentials, 10_000, '127.0.0.2'), 'accepted')
  const withOtherCa = { ...credentials, ca: (await createCa('other-ca')).cert }
  t.equal(await probeSourceCheck(url, withOtherCa, 10_000), 'unknown')
  t.equal(await probeSourceCheck(url, withOtherCa, 10_000, '127.0.0.2'), 'unknown')
  t.equal(await probeSourceCheck('https://127.0.0.1:1', credentials, 10_000), 'unknown')
})

t.test('a host whose addresses are not in the certificate', async t => {
  let peerUrls: string[] = []
  const mocks = {
    [`${SRC}/storage/local-member.ts`]: { ...localMember, readOtherPeerUrls: async () => [peerUrls] }
  }
  const { assessAddresses } = await mockSource<typeof AddressProbe>(t, `${SRC}/identity/address-probe.ts`, mocks)
  const { moveMemberAside } = await mockSource<typeof MoveAside>(t, `${SRC}/join/move-aside.ts`, mocks)
  const { leaveCluster } = await mockSource<typeof Leave>(t, `${SRC}/leave/leave.ts`, mocks)
  const [accepting, rejecting] = [await listen(t, () => true), await listen(t, () => false)]
  const allNames = localPeerNames([PEER_HOST])

  async function setUp (t: Test, peers: string[], { hasCaKey = true, ageDays = 0 } = {}) {
    peerUrls = peers
    const memberDir = new MemberDir(scratchDirectory(t))
    const files = memberDir.leafFiles()
    await storeCas(memberDir, { ca: { cert: ca.cert, key: hasCaKey ? ca.key : undefined }, clusterCa: undefined })
    await writePair(files, await issue(ageDays))
    const member: AdmittedMember = {
      node: 'm3',
      peerUrl: `https://${PEER_HOST}:1`,
      clientUrl: `https://${PEER_HOST}:2379`,
      isBehindNat: true,
      phase: 'joined',
      memberId: '3',
      clusterId: 'c',
      secret: 'secret',
      server: { urls: [accepting], ca: ca.cert },
      etcd: { endpoint: `https://${PEER_HOST}:2379`, ca: locateMemberCas(memberDir).etcd.cert, ...files }
    }
    await writeMemberFile(memberDir, member)
    const readCert = async (): Promise<string> => readFile(files.cert, 'utf8')
    return { memberDir, files, member, readCert, readNames: async () => subjectAltNames(await readCert()) }
  }

  await t.test('is taken for a copy only on evidence, if it lacks the address of its peer URL', async t => {
    const { memberDir, member } = await setUp(t, [rejecting])
    const explain = async (change: Partial<AdmittedMember>): Promise<string | undefined> => {
      const moved = { ...member, isBehindNat: undefined, ...change }
      return (await renewCertificate(joinPlatform(memberDir), moved, 'first-sync', assessAddresses))?.message
    }
    t.match(await explain({}), /Restore the address.*--peer-url/)
    t.notMatch(await explain({}), /copy|--move-aside/)
    t.match(await explain({ original: { url: member.clientUrl, raftIndex: 1 } }), /has a copy of m3.*--move-aside 3/)
  })

  for (const hasCaKey of [true, false]) {
    const signer = hasCaKey ? 'with the CA key' : 'through a server'
    await t.test(`adds nothing if a peer rejects it, and reports that it may be a copy, ${signer}`, async t => {
      const { memberDir, member, readNames } = await setUp(t, [rejecting], { hasCaKey })
      const failure = await renewCertificate(joinPlatform(memberDir), member, 'first-sync', assessAddresses)
      t.match(failure, { message: /copy of m3.*--move-aside 3/ })
      t.same(await readNames(), ORIGINAL_NAMES)
    })

    await t.test(`renews an expired certificate with the names that it has, ${signer}`, async t => {
      const { memberDir, member, readCert, readNames } = await setUp(t, [], { hasCaKey, ageDays: 400 })
      t.equal(await renewCertificate(joinPlatform(memberDir), member, 'startup', assessAddressesLocally), undefined)
      t.equal(validatePeerCertificate(await readCert(), PEER_HOST), undefined)
      t.same(await readNames(), ORIGINAL_NAMES)
    })

    await t.test(`replaces a missing certificate with one for the peer URL alone, ${signer}`, async t => {
      const { memberDir, files, member, readNames } = await setUp(t, [accepting], { hasCaKey })
      await rm(files.cert)
      await renewCertificate(joinPlatform(memberDir), member, 'startup', assessAddressesLocally)
      t.same(await readNames(), [...LOOPBACK, PEER_HOST])
    })

    await t.test(`adds them at any sync once a peer accepts it, if another rejects it, ${signer}`, async t => {
      const { memberDir, member, readNames } = await setUp(t, [accepting, rejecting], { hasCaKey })
      t.equal(await renewCertificate(joinPlatform(memberDir), member, 'periodic', assessAddresses), undefined)
      t.same(await readNames(), allNames)
    })
  }

  await t.test('adds them at startup in a pod', async t => {
    const { memberDir, member, readNames } = await setUp(t, [rejecting])
    await renewCertificate(podPlatform(memberDir, describePod('m3')), member, 'startup', assessAddressesLocally)
    t.same(await readNames(), allNames)
  })

  await t.test('forgets the member and its secret on --move-aside only if a peer rejects it', async t => {
    const { memberDir } = await setUp(t, [])
    const context = {
      memberDir, platform: joinPlatform(memberDir), extraFlags: parseExtraFlags([]), onEvent: () => undefined
    }
    await moveMemberAside(context)
    t.has(await readMemberFile(memberDir), { memberId: '3', secret: 'secret' })
    peerUrls = [rejecting]
    await moveMemberAside(context)
    t.equal(await readMemberFile(memberDir), undefined)
  })

  await t.test('does not leave through the original\'s etcd', async t => {
    const { memberDir } = await setUp(t, [rejecting])
    await t.rejects(leaveCluster(joinPlatform(memberDir), { timeoutMs: 0 }), { code: 'DataCloned' })
  })
})

t.test('a known copy loses the configuration with which etcd.service would start it anyway', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const url = `https://${PEER_HOST}:2379`
  const etcd = { endpoint: url, ca: undefined, cert: undefined, key: undefined }
  const member: AdmittedMember =
    { node: 'm3', peerUrl: url, clientUrl: url, phase: 'joined', memberId: '3', clusterId: 'c', etcd }
  await writeFile(memberDir.lastGoodFile, '')
  await writeMemberFile(memberDir, member)
  t.ok(existsSync(memberDir.lastGoodFile))
  await writeMemberFile(memberDir, { ...member, original: { url, raftIndex: 1 } })
  t.notOk(existsSync(memberDir.lastGoodFile))
})
