/** Tests `lockkeeper join --cert-dir`, which uses certificates supplied by the operator. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { createCa, issueCertificate } from '../../../src/pki/certificates.ts'
import { writePair } from '../../../src/pki/files.ts'
import { startCluster } from '../../support/etcd.ts'
import {
  createJoinToken, findEvents, lockkeeper, runJoin, startJoiner, startServer, temporaryDirectory
} from '../../support/server.ts'

/** Writes a new CA certificate to `certDir`, along with server and peer certificates that are valid for `host`. */
async function writeCertificates (certDir: string, host: string): Promise<void> {
  const ca = await createCa('operator-ca')
  await writeFile(join(certDir, 'ca.crt'), ca.cert)
  for (const name of ['server', 'peer']) {
    const pair = await issueCertificate(ca, { commonName: name, names: [host], usages: ['server', 'client'] })
    await writePair({ cert: join(certDir, `${name}.crt`), key: join(certDir, `${name}.key`) }, pair)
  }
}

t.test('joins and leaves with --cert-dir when the server has no CA key', async t => {
  const certDir = await temporaryDirectory(t)
  await writeCertificates(certDir, '127.0.0.1')
  const tls = { ca: join(certDir, 'ca.crt'), cert: join(certDir, 'peer.crt'), key: join(certDir, 'peer.key') }
  const { first } = await startCluster(t, { tls })
  const tlsFlags = [`--etcd-ca=${tls.ca}`, `--etcd-cert=${tls.cert}`, `--etcd-key=${tls.key}`]
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`, ...tlsFlags] })
  const token = await createJoinToken(server)
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  t.match(await runJoin(dataDirFlag, token), { code: 1, errorCode: 'CaKeyUnavailable', stderr: '--cert-dir' })

  const joiner = startJoiner(t, dataDirFlag, `--cert-dir=${certDir}`, token)
  t.has(await joiner.waitForEvent('voter'), { members: 2 })
  t.equal((await lockkeeper('leave', dataDirFlag)).code, 0)
  t.equal(await joiner.exited, 0)
})

t.test('unusable certificates fail preflight and do not block other joiners', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const certDir = await temporaryDirectory(t)
  const args = [`--data-dir=${join(certDir, 'm2')}`, `--cert-dir=${certDir}`, token]

  await writeCertificates(certDir, 'other.example')
  const wrongHost = await runJoin(...args)
  t.match(wrongHost, { code: 2, errorCode: 'CertificateInvalid', stderr: /peer\.crt.*127\.0\.0\.1/ })

  await writeCertificates(certDir, '127.0.0.1')
  const wrongCa = await runJoin(...args)
  t.match(wrongCa, { code: 1, errorCode: 'CertificateRejected', stderr: /https:.*peer\.crt/ })
  t.same(findEvents(wrongCa.stdout, 'admitted'), [])

  const nextJoiner = startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, token)
  t.has(await nextJoiner.waitForEvent('voter'), { members: 2 })
})
