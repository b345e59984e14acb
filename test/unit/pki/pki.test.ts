import t from 'tap'
import 'reflect-metadata'
import { createPublicKey, generateKeyPairSync, KeyObject, webcrypto, X509Certificate } from 'node:crypto'
import { readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { BasicConstraintsExtension, X509CertificateGenerator } from '@peculiar/x509'
import {
  createCa, fingerprint, issueCertificate, MEMBER_PROFILE, validateKeyPair, renewalCause, validatePeerCertificate
} from '../../../src/pki/certificates.ts'
import { openCaFiles } from '../../../src/pki/ca-files.ts'
import { ensurePki, locateCas } from '../../../src/pki/layout.ts'
import { loadServerPki } from '../../../src/pki/server-pki.ts'
import { ensureLeaf, localNames } from '../../../src/pki/leaf.ts'

const SERVER = { commonName: 'lockkeeper', names: ['localhost', '127.0.0.1', '::1'], usages: ['server'] } as const
const ATTACHED = { access: {} }
const DAY_MS = 24 * 3_600_000

t.test('a certificate that a CA issued verifies against it and has its names', async t => {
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

t.test('a member gets the certificate that its peer URL needs, whatever that looks like', async t => {
  const ca = await createCa('test-ca')
  const hosts = [['10.0.0.2', 'fd00::2'], ['fd00::2', '10.0.0.2'], ['M2.example.', 'fd00:0::2']] as const
  for (const [own, asked] of hosts) {
    const { cert, key } = await issueCertificate(ca, { ...MEMBER_PROFILE, names: [own, asked] })
    t.equal(validatePeerCertificate(cert, own), undefined, own)
    t.equal(validatePeerCertificate(cert, asked), undefined, asked)
    t.equal(renewalCause({ cert, key }, ca.cert, [own, asked]), undefined)
  }
})

t.test('the fingerprint is the one that openssl shows', async t => {
  const { cert } = await createCa('test-ca')
  t.equal(fingerprint(cert), new X509Certificate(cert).fingerprint256.replaceAll(':', '').toLowerCase())
})

t.test('a certificate is outdated when it lacks a name, nears its end, or is another CA\'s', async t => {
  const ca = await createCa('test-ca')
  const leaf = await issueCertificate(ca, SERVER)
  const respelt = ['LOCALHOST', '0:0:0:0:0:0:0:1']
  t.equal(renewalCause(leaf, ca.cert, respelt), undefined, 'names are compared as such, not as texts')
  t.match(renewalCause(leaf, ca.cert, ['localhost', 'lock.example']), 'lacks lock.example')
  t.equal(renewalCause(leaf, ca.cert, [], new Date(Date.now() + 200 * DAY_MS)), undefined)
  t.match(renewalCause(leaf, ca.cert, [], new Date(Date.now() + 300 * DAY_MS)), 'expires on')
  t.match(renewalCause(leaf, ca.cert, [], new Date(Date.now() - DAY_MS)), 'valid only from')
  t.match(renewalCause(leaf, (await createCa('test-ca')).cert, []), 'another CA')
  t.match(renewalCause({ ...leaf, cert: 'x' }, ca.cert, []), 'damaged')
})

t.test('a member\'s certificate is refused with the reason for which the other members would refuse it', async t => {
  const ca = await createCa('etcd-ca')
  const good = { commonName: 'm1', names: ['m1.example', '10.0.0.1'], usages: ['server', 'client'] } as const
  const { cert } = await issueCertificate(ca, good)
  t.equal(validatePeerCertificate(cert, '10.0.0.1'), undefined)
  t.equal(validatePeerCertificate(cert, 'm1.example'), undefined)
  t.match(validatePeerCertificate(cert, '10.0.0.2'), /does not name 10\.0\.0\.2/)
  t.match(validatePeerCertificate(cert, 'm1.example', Date.now() + 20 * 365 * 86_400_000), /has expired/)
  t.match(validatePeerCertificate(cert, 'm1.example', 0), /not valid before/)
  const nameless = await issueCertificate(ca, { ...good, commonName: 'm1.example', names: [] })
  t.match(validatePeerCertificate(nameless.cert, 'm1.example'), /does not name m1\.example/, 'a common name is not enough for Go')
  const forServers = await issueCertificate(ca, { ...good, usages: ['server'] })
  t.match(validatePeerCertificate(forServers.cert, 'm1.example'), /serverAuth,clientAuth/)
})

t.test('no certificate outlives its CA', async t => {
  const ca = await createCa('test-ca', new Date(Date.now() - 9.9 * 365 * DAY_MS))
  const leaf = new X509Certificate((await issueCertificate(ca, SERVER)).cert)
  t.equal(leaf.validTo, new X509Certificate(ca.cert).validTo)
})

t.test('a new PKI has k0s\'s layout, with the keys for the owner only', async t => {
  const dir = join(t.testdir(), 'pki')
  const pki = await ensurePki(dir)
  const modes = {
    'ca.crt': 0o644,
    'ca.key': 0o600,
    'sa.key': 0o600,
    'sa.pub': 0o644,
    'etcd/ca.crt': 0o644,
    'etcd/ca.key': 0o600
  }
  for (const [file, mode] of Object.entries(modes)) t.equal(statSync(join(dir, file)).mode & 0o777, mode, file)
  t.equal(pki.clusterCa.cert, readFileSync(join(dir, 'ca.crt'), 'utf8'))
  t.not(pki.etcdCa.cert, pki.clusterCa.cert)
})

t.test('a second start finds the same PKI', async t => {
  const dir = join(t.testdir(), 'pki')
  const first = await ensurePki(dir)
  t.same(await ensurePki(dir), first)
})

t.test('a start that was killed while it made the PKI leaves nothing in the way', async t => {
  const root = t.testdir({ 'pki.new': { 'ca.key': 'half' } })
  await ensurePki(join(root, 'pki'))
  t.same(readdirSync(root), ['pki'])
})

t.test('joiners of somebody else\'s cluster are handed its PKI or nothing, and nothing is invented there', async t => {
  const root = t.testdir({ theirs: { etcd: {} }, empty: {} })
  const [dataDir, theirs] = [join(root, 'data'), join(root, 'theirs')]
  const without = await loadServerPki(dataDir, undefined, ATTACHED)
  t.equal(without.serverCaFile, join(dataDir, 'pki', 'ca.crt'), 'our own certificate needs a CA all the same')
  t.equal(await without.caFiles.readClusterCa(), undefined)
  t.equal(await without.caFiles.readEtcdCa(), undefined)

  const etcdCa = await createCa('etcd-ca')
  writeFileSync(join(theirs, 'etcd', 'ca.crt'), etcdCa.cert)
  writeFileSync(join(theirs, 'etcd', 'ca.key'), etcdCa.key)
  const partly = await loadServerPki(dataDir, theirs, ATTACHED)
  t.same(await partly.caFiles.readEtcdCa(), etcdCa)
  t.equal(await partly.caFiles.readClusterCa(), undefined)
  t.same(partly.serverCa, without.serverCa)
  t.same(readdirSync(theirs), ['etcd'])

  const noCa = { name: 'UsageError', message: /^--pki-dir: no CA key/ }
  for (const dir of ['empty', 'mistyped']) await t.rejects(loadServerPki(dataDir, join(root, dir), ATTACHED), noCa)
  t.same(readdirSync(root).sort(), ['data', 'empty', 'theirs'])
})

t.test('halves and strangers are refused by name, and nothing is overwritten', async t => {
  const root = t.testdir()
  const dir = join(root, 'pki')
  await ensurePki(dir)
  const at = (file: string): string => join(dir, file)

  renameSync(at('ca.key'), join(root, 'away'))
  await t.rejects(ensurePki(dir), {
    name: 'PkiError',
    message: `${at('ca.key')} is missing, but ${at('ca.crt')} exists: restore it`
  })
  writeFileSync(at('ca.key'), readFileSync(at('etcd/ca.key')))
  await t.rejects(ensurePki(dir), { message: /the key does not match the certificate/ })
  renameSync(join(root, 'away'), at('ca.key'))

  const { publicKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
  writeFileSync(at('sa.pub'), publicKey.export({ type: 'spki', format: 'pem' }))
  await t.rejects(ensurePki(dir), { message: /the public key does not match the private key/ })
  rmSync(at('sa.pub'))
  await ensurePki(dir)
  t.ok(statSync(at('sa.pub')).isFile(), 'a public half is had from the private one')
  rmSync(at('sa.key'))
  await t.rejects(ensurePki(dir), { message: /sa\.key is missing/ })
})

t.test('a server certificate can be issued from an RSA CA in PKCS #1, as k0s makes it', async t => {
  const ca = await rsaCa()
  const leaf = await issueCertificate(ca, SERVER)
  t.equal(renewalCause(leaf, ca.cert, SERVER.names), undefined)
})

t.test('the server certificate is kept while it does, and issued anew for a new name', async t => {
  const root = t.testdir()
  const files = { cert: join(root, 'server.crt'), key: join(root, 'server.key') }
  const ca = await createCa('test-ca')
  const first = await ensureLeaf(files, ca, SERVER)
  t.same(await ensureLeaf(files, ca, SERVER), first)
  const second = await ensureLeaf(files, ca, { ...SERVER, names: [...SERVER.names, 'lock.example'] })
  t.ok(new X509Certificate(second.cert).checkHost('lock.example'))
  rmSync(files.key)
  t.not((await ensureLeaf(files, ca, SERVER)).cert, second.cert, 'halves of it are made anew')
})

t.test('the server is named after its host, its addresses and what was configured', async t => {
  const names = localNames(['2001:db8::1', 'lock.example'])
  for (const name of ['localhost', '127.0.0.1', '::1', '2001:db8::1', 'lock.example']) t.ok(names.includes(name), name)
  t.equal(new Set(names).size, names.length)
  t.notOk(names.some(name => name.startsWith('fe80')))
})

t.test('joiners are handed the files as they are at that moment', async t => {
  const dir = join(t.testdir(), 'pki')
  const { etcdCa } = await ensurePki(dir)
  const files = openCaFiles(dir, await locateCas(dir, undefined))
  t.same(await files.readEtcdCa(), etcdCa)
  t.match(await files.readClusterCa(), { saKey: /BEGIN RSA PRIVATE KEY/, saPub: /BEGIN PUBLIC KEY/ })
  rmSync(join(dir, 'etcd', 'ca.key'))
  await t.rejects(files.readEtcdCa(), { name: 'PkiError' })
  rmSync(join(dir, 'etcd'), { recursive: true })
  await t.rejects(files.readEtcdCa(), { name: 'PkiError' }, 'nobody is let in with a CA that is gone')
})

/** A CA of the kind that k0s makes: RSA 2048, its key in PKCS #1. */
async function rsaCa (): Promise<{ cert: string, key: string }> {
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
