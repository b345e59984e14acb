/** Asks real peers, and an impostor, whether a stopped member was removed. */
import { once } from 'node:events'
import { createServer } from 'node:https'
import { join } from 'node:path'
import t from 'tap'
import { findRemovalEvidence } from '../../src/member/leave/removal.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { readLocalMember } from '../../src/member/storage/local-member.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { startCluster } from '../support/etcd.ts'
import type { TestMember } from '../support/etcd.ts'
import { createRawClient } from '../support/raw-client.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

const profile = { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }
const directory = await temporaryDirectory(t)
const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
const ca = await createCa('etcd-ca')
await writePublic(tls.ca, ca.cert)
await writePair(tls, await issueCertificate(ca, profile))

for (const [peerTls, expected] of [[tls, 'verified'], [undefined, 'unauthenticated']] as const) {
  t.test(`one peer's confirmation of a removal is ${expected} ${peerTls ? 'with' : 'without'} TLS`, async t => {
    const { members } = await startCluster(t, { size: 3, ...peerTls && { tls: peerTls } })
    const [first, second, third] = members as [TestMember, TestMember, TestMember]
    const findEvidence = async (): Promise<string> => findRemovalEvidence(new MemberDir(third.dataDir), peerTls ?? {})
    // An etcd that is stopped just after its first start may not have committed its database yet.
    await until('its peers are stored', async () => (await readLocalMember(third.dataDir))?.otherPeerUrls.length === 2)
    await third.stop()
    t.equal(await findEvidence(), 'none', 'before the removal')

    const { id, clusterId } = (await readLocalMember(third.dataDir))!
    const client = createRawClient(t, first.clientUrl, peerTls)
    await until('etcd accepts the removal', async () => client.remove(BigInt(`0x${id}`).toString()).then(() => true))
    await second.kill9()
    t.equal(await until('the peer responds', async () => await findEvidence() === expected), true)

    await first.kill9()
    t.equal(await findEvidence(), 'none', 'silence is not evidence')
    if (peerTls === undefined) return
    let requests = 0
    const impostor = createServer(await issueCertificate(await createCa('etcd-ca'), profile), (_request, response) => {
      requests++
      response.writeHead(410, { 'x-etcd-cluster-id': clusterId }).end()
    })
    await once(impostor.listen(Number(new URL(first.peerUrl).port), '127.0.0.1'), 'listening')
    t.teardown(() => impostor.close())
    await until('the impostor has responded', async () => {
      t.equal(await findEvidence(), 'none', 'an impostor is not evidence')
      return requests > 0
    })
  })
}
