import t from 'tap'
import 'reflect-metadata'
import { createPublicKey, generateKeyPairSync, KeyObject, webcrypto, X509Certificate } from 'node:crypto'
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { BasicConstraintsExtension, X509CertificateGenerator } from '@peculiar/x509'
import {
  createCa, issueCertificate, MEMBER_PROFILE, renewalCause, validatePeerCertificate
} from '../../../src/pki/certificates.ts'
import { readPair, writePair } from '../../../src/pki/files.ts'
import { validateKeyPair } from '../../../src/pki/key-pair.ts'
import { ensureLeaf, localNames } from '../../../src/pki/leaf.ts'
import { locateCas } from '../../../src/pki/trust/ca-directory.ts'
import { openCaFiles } from '../../../src/pki/trust/ca-files.ts'
import { createClusterPki } from '../../../src/pki/trust/pki-dir.ts'
import { loadServerPki } from '../../../src/pki/trust/server-pki.ts'
import { listCrashStates, listTree } from '../support/flushes.ts'
import { ensurePkiDir } from '../../support/pki-dir.ts'
import { scratchDirectory } from '../../support/scratch.ts'

const SERVER = { commonName: 'lockkeeper', names: ['localhost', '127.0.0.1', '::1'], usages: ['server'] } as const
const DAY_MS = 24 * 3_600_000

t.test('an issued certificate verifies against its CA and contains the requested names', async t => {
  const ca = await createCa('test-ca')
  const leaf = await issueCertificate(ca, SERVER)
  const certificate = new X509Certificate(leaf.cert)
  t.ok(certificate.verify(createPublicKey(ca.cert)))
  t.ok(certificate.checkHost('localhost'))
  t.ok(certificate.checkIP('127.0.0.1'))
  t.ok(certificate.checkIP('::1'))
  t.notOk(certificate.ca)
  t.ok(new X509Certificate(ca.cert).ca)
  t.equal(validateKeyPair(leaf), undefined)
  t.match(validateKeyPair({ ...leaf, key: ca.key }), 'does not match the certificate')
  t.match(validateKeyPair({ ...leaf, key: 'x' }), 'not a PEM private key')
  t.match(validateKeyPair({ ...leaf, cert: 'x' }), 'not a PEM certificate')
})

t.test('issues valid member certificates for IPv4, IPv6 and DNS hosts', async t => {
  const ca = await createCa('test-ca')
  const hosts = [['10.0.0.2', 'fd00::2'], ['fd00::2', '10.0.0.2'], ['M2.example.', 'fd00:0::2']] as const
  for (const [peerHost, extraName] of hosts) {
    const { cert, key } = await issueCertificate(ca, { ...MEMBER_PROFILE, names: [peerHost, extraName] })
    t.equal(validatePeerCertificate(cert, peerHost), undefined, peerHost)
    t.equal(validatePeerCertificate(cert, extraName), undefined, extraName)
    t.equal(renewalCause({ cert, key }, ca.cert, { names: [peerHost, extraName] }), undefined)
  }
})

t.test('requires renewal if a certificate lacks a name, is near expiry, or has another issuer', async t => {
  const ca = await createCa('test-ca')
  const leaf = await issueCertificate(ca, SERVER)
  const equivalent = ['LOCALHOST', '0:0:0:0:0:0:0:1']
  t.equal(renewalCause(leaf, ca.cert, { names: equivalent }), undefined, 'names are normalized')
  t.match(renewalCause(leaf, ca.cert, { names: ['localhost', 'lock.example'] }), 'not valid for lock.example')
  t.equal(renewalCause(leaf, ca.cert, { names: [] }, Date.now() + 200 * DAY_MS), undefined)
  t.match(renewalCause(leaf, ca.cert, { names: [] }, Date.now() + 300 * DAY_MS), 'expires on')
  t.match(renewalCause(leaf, ca.cert, { names: [] }, Date.now() - DAY_MS), 'not valid before')
  t.match(renewalCause(leaf, (await createCa('test-ca')).cert, { names: [] }), 'another CA')
  t.match(renewalCause({ ...leaf, cert: 'x' }, ca.cert, { names: [] }), 'corrupt')
})

t.test('rejects a peer certificate that other members would reject', async t => {
  const ca = await createCa('etcd-ca')
  const request = { commonName: 'm1', names: ['m1.example', '10.0.0.1'], usages: ['server', 'client'] } as const
  const { cert } = await issueCertificate(ca, request)
  t.equal(validatePeerCertificate(cert, '10.0.0.1'), undefined)
  t.equal(validatePeerCertificate(cert, 'm1.example'), undefined)
  t.match(validatePeerCertificate(cert, '10.0.0.2'), /not valid for 10\.0\.0\.2/)
  t.match(validatePeerCertificate(cert, 'm1.example', Date.now() + 20 * 365 * 86_400_000), /has expired/)
  t.match(validatePeerCertificate(cert, 'm1.example', 0), /not valid before/)
  const withoutSans = await issueCertificate(ca, { ...request, commonName: 'm1.example', names: [] })
  t.match(validatePeerCertificate(withoutSans.cert, 'm1.example'), /not valid for m1\.example/, 'ignores the CN')
  const serverOnly = await issueCertificate(ca, { ...request, usages: ['server'] })
  t.match(validatePeerCertificate(serverOnly.cert, 'm1.example'), /serverAuth,clientAuth/)
})

t.test('no certificate outlives its CA', async t => {
  const ca = await createCa('test-ca', new Date(Date.now() - 9.9 * 365 * DAY_MS))
  const leaf = new X509Certificate((await issueCertificate(ca, SERVER)).cert)
  t.equal(leaf.validTo, new X509Certificate(ca.cert).validTo)
})

t.test('generates separate CAs for etcd and for the API', async t => {
  const { etcdCa, clusterCa } = await createClusterPki()
  t.not(etcdCa.key, clusterCa.key)
  t.ok(createPublicKey(clusterCa.saKey).equals(createPublicKey(clusterCa.saPub)))
})

t.test('bootstraps with the keys in an existing PKI directory', async t => {
  const dir = join(scratchDirectory(t), 'pki')
  const existing = await ensurePkiDir(dir)
  t.same(await createClusterPki(dir), existing)
  const single = await createClusterPki(join(dir, 'etcd'))
  t.same(single.etcdCa, existing.etcdCa, 'a single CA becomes the etcd CA')
  t.not(single.clusterCa.key, existing.etcdCa.key)
})

t.test('serves only an attached cluster\'s existing CAs, and never writes to its PKI directory', async t => {
  const root = t.testdir({ external: { etcd: {} }, empty: {} })
  const [dataDir, external] = [join(root, 'data'), join(root, 'external')]
  const withoutPki = await loadServerPki(dataDir, undefined, undefined)
  t.equal(withoutPki.serverCaFile, join(dataDir, 'pki', 'ca.crt'), 'generates a CA for the API certificate')
  t.equal(await withoutPki.caFiles.readClusterCa(), undefined)
  t.equal(await withoutPki.caFiles.readEtcdCa(), undefined)

  const etcdCa = await createCa('etcd-ca')
  writeFileSync(join(external, 'etcd', 'ca.crt'), etcdCa.cert)
  writeFileSync(join(external, 'etcd', 'ca.key'), etcdCa.key)
  const etcdCaOnly = await loadServerPki(dataDir, external, undefined)
  t.same(await etcdCaOnly.caFiles.readEtcdCa(), etcdCa)
  t.equal(await etcdCaOnly.caFiles.readClusterCa(), undefined)
  t.same(etcdCaOnly.serverCa, withoutPki.serverCa)
  t.same(readdirSync(external), ['etcd'])

  const noCa = { name: 'UsageError', message: /^--pki-dir: no CA key/ }
  for (const dir of ['empty', 'mistyped']) await t.rejects(loadServerPki(dataDir, join(root, dir), undefined), noCa)
  t.same(readdirSync(root).sort(), ['data', 'empty', 'external'])
})

t.test('rejects an incomplete or mismatched CA instead of generating another', async t => {
  const dir = join(scratchDirectory(t), 'pki')
  await ensurePkiDir(dir)
  const path = (file: string): string => join(dir, file)

  rmSync(path('ca.key'))
  await t.rejects(createClusterPki(dir), {
    name: 'PkiError',
    message: `${path('ca.key')} is missing, but ${path('ca.crt')} exists. Restore the missing file`
  })
  writeFileSync(path('ca.key'), readFileSync(path('etcd/ca.key')))
  await t.rejects(createClusterPki(dir), { message: /the key does not match the certificate/ })
})

t.test('issues certificates from an RSA CA with a PKCS #1 key, as used by k0s', async t => {
  const ca = await createRsaCa()
  const leaf = await issueCertificate(ca, SERVER)
  t.equal(renewalCause(leaf, ca.cert, { names: SERVER.names }), undefined)
})

t.test('reuses a valid leaf certificate, and reissues it when a name is added', async t => {
  const root = scratchDirectory(t)
  const files = { cert: join(root, 'server.crt'), key: join(root, 'server.key') }
  const ca = await createCa('test-ca')
  const first = await ensureLeaf(files, ca, SERVER)
  t.same(await ensureLeaf(files, ca, SERVER), first)
  const second = await ensureLeaf(files, ca, { ...SERVER, names: [...SERVER.names, 'lock.example'] })
  t.ok(new X509Certificate(second.cert).checkHost('lock.example'))
  rmSync(files.key)
  t.not((await ensureLeaf(files, ca, SERVER)).cert, second.cert, 'replaces an incomplete pair')
})

t.test('renews a short-lived certificate in the last third of its lifetime, not counting the backdating', async t => {
  const ca = await createCa('test-ca')
  const request = { ...SERVER, ttlMs: 60_000 }
  const now = new Date()
  const leaf = await issueCertificate(ca, request, now)
  t.equal(renewalCause(leaf, ca.cert, request, now.getTime() + 38_000), undefined)
  t.match(renewalCause(leaf, ca.cert, request, now.getTime() + 40_000), 'expires on')
  t.match(renewalCause(await issueCertificate(ca, SERVER), ca.cert, request), 'shortened')
})

t.test('does not keep renewing a certificate that expires together with its CA', async t => {
  const ca = await createCa('test-ca', new Date(Date.now() - 3_600 * DAY_MS))
  const leaf = await issueCertificate(ca, SERVER)
  t.equal(renewalCause(leaf, ca.cert, SERVER, Date.now() + 49 * DAY_MS), undefined)
})

t.test('keeps the key when it renews a certificate, unless the CA has changed', async t => {
  const root = scratchDirectory(t)
  const files = { cert: join(root, 'server.crt'), key: join(root, 'server.key') }
  const ca = await createCa('test-ca')
  const first = await ensureLeaf(files, ca, SERVER)
  const renewed = await ensureLeaf(files, ca, { ...SERVER, ttlMs: 60_000 })
  t.not(renewed.cert, first.cert)
  t.equal(renewed.key, first.key)
  t.not((await ensureLeaf(files, await createCa('other-ca'), SERVER)).key, first.key)
})

t.test('keeps a usable key whose certificate is damaged, unless that is from another CA', async t => {
  const root = scratchDirectory(t)
  const files = { cert: join(root, 'server.crt'), key: join(root, 'server.key') }
  const ca = await createCa('test-ca')
  const { key } = await issueCertificate(ca, SERVER)
  const sameCa = await issueCertificate(ca, SERVER)
  const otherCa = await issueCertificate(await createCa('other-ca'), SERVER)
  const otherType = generateKeyPairSync('x25519').privateKey.export({ type: 'pkcs8', format: 'pem' }).toString()
  for (const [name, pair, isKept] of [
    ['an empty certificate', { cert: '', key }, true],
    ['a certificate for another key', { cert: sameCa.cert, key }, true],
    ['a certificate from another CA', { cert: otherCa.cert, key }, false],
    ['a key of another type', { cert: '', key: otherType }, false],
    ['an empty key', { cert: sameCa.cert, key: '' }, false]
  ] as const) {
    await writePair(files, pair)
    const issued = await ensureLeaf(files, ca, SERVER)
    t.equal(issued.key === pair.key, isKept, name)
    t.same(await readPair(files), issued, name)
  }
})

t.test('local names include loopback and configured names, without duplicates or link-local addresses', async t => {
  const names = localNames(['2001:db8::1', 'lock.example'])
  for (const name of ['localhost', '127.0.0.1', '::1', '2001:db8::1', 'lock.example']) t.ok(names.includes(name), name)
  t.equal(new Set(names).size, names.length)
  t.notOk(names.some(name => name.startsWith('fe80')))
})

t.test('rereads the CA files for each request', async t => {
  const dir = join(scratchDirectory(t), 'pki')
  const { etcdCa } = await ensurePkiDir(dir)
  const files = openCaFiles(dir, await locateCas(dir, undefined))
  t.same(await files.readEtcdCa(), etcdCa)
  t.match(await files.readClusterCa(), { saKey: /BEGIN RSA PRIVATE KEY/, saPub: /BEGIN PUBLIC KEY/ })
  rmSync(join(dir, 'etcd', 'ca.key'))
  await t.rejects(files.readEtcdCa(), { name: 'PkiError' })
  rmSync(join(dir, 'etcd'), { recursive: true })
  await t.rejects(files.readEtcdCa(), { name: 'PkiError' }, 'fails if the CA has been deleted')
})

/** Creates a CA as k0s does: RSA-2048, with the key in PKCS #1. */
async function createRsaCa (): Promise<{ cert: string, key: string }> {
  const algorithm = { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
  const rsa2048 = { ...algorithm, modulusLength: 2048, publicExponent: Uint8Array.of(1, 0, 1) }
  const keys = await webcrypto.subtle.generateKey(rsa2048, true, ['sign', 'verify'])
  const cert = await X509CertificateGenerator.createSelfSigned({
    name: 'CN=kubernetes-ca',
    keys,
    signingAlgorithm: algorithm,
    extensions: [new BasicConstraintsExtension(true, undefined, true)]
  })
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs1', format: 'pem' })
  return { cert: cert.toString('pem'), key: key.toString() }
}

t.test('a server starts after a power failure during the creation of its CA', async t => {
  const load = async (dataDir: string): Promise<unknown> => loadServerPki(dataDir, undefined, undefined)
  const directory = scratchDirectory(t)
  for (const crashed of await listCrashStates(t, directory, async () => load(directory))) {
    await load(crashed)
    t.same(listTree(crashed), ['pki', 'pki/ca.crt', 'pki/ca.key'])
  }
})
