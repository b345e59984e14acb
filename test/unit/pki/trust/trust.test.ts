import 'reflect-metadata'
import { writeFile } from 'node:fs/promises'
import * as x509 from '@peculiar/x509'
import t from 'tap'
import { classifyCaChange } from '../../../../src/cluster/restore/rotation.ts'
import type { CaChange } from '../../../../src/cluster/restore/rotation.ts'
import { buildChain, chainsTo } from '../../../../src/pki/authority.ts'
import {
  createCa, crossSignCa, fingerprint, issueCertificate, MEMBER_PROFILE, subjectAltNames
} from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { parseBundle } from '../../../../src/pki/pem.ts'
import { fromBackupEntries, toBackupEntries } from '../../../../src/pki/trust/backup.ts'
import { locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { readStoredTrust, storeCas } from '../../../../src/pki/trust/member-store.ts'
import { createClusterPki } from '../../../../src/pki/trust/pki-dir.ts'
import {
  areSuccessive, chooseRestoredTrust, listSigners, NO_TRUST, requireIntact, selectClusterPki, selectIssuer,
  toTransitionalBundle
} from '../../../../src/pki/trust/trust.ts'
import type { Trust } from '../../../../src/pki/trust/trust.ts'
import { findCaProblem, withoutTransition } from '../../../../src/pki/trust/validation.ts'
import { newCa, permitOnly } from '../../../support/foreign-certificates.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const DAY_MS = 24 * 3_600_000
const { etcdCa: old, clusterCa } = await createClusterPki()
const next = await createCa('etcd-ca@1')
const other = await createCa('etcd-ca')

async function startRotation (from: CertifiedKey, to: CertifiedKey): Promise<Trust> {
  const ca = { cert: to.cert, key: to.key, replaces: { ...from, cross: await crossSignCa(to.cert, from) } }
  return { ca, clusterCa, phase: 'started', retiredCas: [fingerprint(from.cert)] }
}

const BEFORE: Trust = { ca: old, clusterCa }
const STARTED = await startRotation(old, next)
const COMPLETE: Trust = { ca: next, clusterCa, retiredCas: STARTED.retiredCas }
const ABANDONED: Trust = { ...BEFORE, retiredCas: [fingerprint(next.cert)] }

t.test('a restore keeps the later CA, and says whether a rotation has led to it', async t => {
  const keyless: Trust = { ...STARTED, ca: { cert: next.cert } }
  const cases: Record<string, [source: Trust, own: Trust, CertifiedKey | undefined, CaChange?]> = {
    'no rotation': [BEFORE, BEFORE, old, 'none'],
    'a survivor that has started': [STARTED, STARTED, next, 'rotated'],
    'an earlier backup on that node': [BEFORE, STARTED, next, 'rotated'],
    'a plain snapshot on that node': [NO_TRUST, STARTED, next, 'rotated'],
    'its backup on a new host': [STARTED, NO_TRUST, next, 'rotated'],
    'its backup on a node that has not started': [STARTED, BEFORE, next, 'rotated'],
    'its backup on a node that has abandoned': [STARTED, ABANDONED, old, 'rotated'],
    'an earlier backup after the completion': [BEFORE, COMPLETE, next, 'rotated'],
    'a later backup on a node that missed it': [COMPLETE, BEFORE, next, 'none'],
    'a started node without the keys': [BEFORE, keyless, undefined],
    'the backup of such a node': [keyless, STARTED, next, 'rotated']
  }
  for (const [name, [source, own, expected, change]] of Object.entries(cases)) {
    t.same(selectClusterPki(chooseRestoredTrust(source, own))?.etcdCa, expected, name)
    if (expected !== undefined) t.equal(classifyCaChange(expected.cert, source, own), change, name)
    t.equal(areSuccessive(source, own), source.ca !== undefined && own.ca !== undefined, name)
  }
  t.notOk(areSuccessive({ ca: other, clusterCa }, STARTED), 'an unrelated CA')
  t.equal(classifyCaChange(other.cert, STARTED, STARTED), 'replaced')
  t.equal(classifyCaChange(old.cert, STARTED, STARTED), 'replaced', 'the operator goes back')
})

t.test('former members get a notice under each key that they may obey', async t => {
  t.same([BEFORE, STARTED, COMPLETE].map(({ ca }) => listSigners(ca)), [[old], [next, old], [next]])
})

t.test('a backup keeps a rotation, but no transitional bundle', async t => {
  for (const trust of [BEFORE, STARTED, COMPLETE]) {
    const restored = fromBackupEntries(new Map(toBackupEntries(trust)))
    t.same({ ...restored, phase: trust.phase }, { phase: undefined, ...trust })
  }
  const transitional = { ca: { cert: toTransitionalBundle(STARTED.ca!), key: next.key }, clusterCa }
  t.same(fromBackupEntries(new Map(toBackupEntries(transitional))).ca, next)
})

t.test('a bundle that its owner has cross-signed, or that has the CAs of clients, stays whole', async t => {
  const root = await newCa('root')
  const pathLength = [new x509.BasicConstraintsExtension(true, 0, true)]
  const { subject, publicKey } = new x509.X509Certificate(next.cert)
  const cross = await x509.X509CertificateGenerator.create({
    subject,
    publicKey,
    issuer: root.subject,
    signingKey: root.signingKey,
    signingAlgorithm: { name: 'ECDSA', hash: 'SHA-256' },
    extensions: pathLength
  })
  for (const cert of [`${next.cert}${cross.toString('pem')}\n${root.cert}`, next.cert + other.cert]) {
    t.equal(withoutTransition({ ca: { cert }, clusterCa }).ca?.cert, cert)
  }
})

t.test('with an intermediate, a client\'s certificate has one chain, which leads to the old CA', async t => {
  const intermediate = await newCa('intermediate', { issuer: await newCa('root') })
  const issuer = selectIssuer(await startRotation(old, intermediate), 'application')!
  const { cert } = await issueCertificate(issuer, { commonName: 'app', names: [], usages: ['client'] })
  t.equal(buildChain(cert).length, parseBundle(cert).length)
  t.ok(chainsTo(cert, old.cert) && chainsTo(cert, intermediate.cert))
})

t.test('during a rotation, a certificate has only the names that both CAs permit', async t => {
  const constrained = await newCa('old', { extensions: [permitOnly({ dNSName: 'example.test' })] })
  const issuer = selectIssuer(await startRotation(constrained, next), 'peer')!
  const { cert } = await issueCertificate(issuer, { ...MEMBER_PROFILE, names: ['localhost', 'a.example.test'] })
  t.same(subjectAltNames(cert), ['a.example.test'])
})

t.test('a CA that would cut a member off is refused', async t => {
  const permit = async (iPAddress: string): Promise<string> =>
    (await newCa('constrained', { extensions: [permitOnly({ iPAddress })] })).cert
  // A cross-certificate has the path length 0.
  const limited = await crossSignCa(next.cert, old)
  const below = await crossSignCa(other.cert, next)
  const expired = await createCa('etcd-ca', new Date(Date.now() - 4_000 * DAY_MS))
  const cases: Record<string, [etcd: string, cluster: string, RegExp | undefined]> = {
    'usable': [await permit('127.0.0.0/8'), clusterCa.cert, undefined],
    'without loopback': [await permit('10.0.0.0/8'), clusterCa.cert, /do not permit 127\.0\.0\.1/],
    'without a member': [await permit('127.0.0.1/32'), clusterCa.cert, /do not permit 127\.0\.0\.2,/],
    'without a server': [old.cert, await permit('127.0.0.0/8'), /do not permit 192\.0\.2\.1/],
    'too deep': [below + limited, clusterCa.cert, /path length/],
    'expired': [expired.cert, clusterCa.cert, /expired/],
    'an expired cluster CA': [old.cert, expired.cert, /expired/],
    'no certificate': ['', clusterCa.cert, /no PEM certificate/]
  }
  for (const [name, [etcd, cluster, expected]] of Object.entries(cases)) {
    const problem =
      findCaProblem({ ca: { cert: etcd }, clusterCa: { cert: cluster } }, { etcd: ['127.0.0.2'], api: ['192.0.2.1'] })
    if (expected === undefined) t.equal(problem, undefined, name)
    else t.match(problem, expected, name)
  }
})

t.test('a damaged file leaves out only its own part', async t => {
  for (const name of ['key', 'record'] as const) {
    const directory = { path: scratchDirectory(t) }
    await storeCas(directory, { ca: old, clusterCa })
    const { etcd, rotation } = locateMemberCas(directory)
    await writeFile(name === 'key' ? etcd.key : rotation, 'damaged')
    const trust = await readStoredTrust(directory)
    t.same([trust.ca, trust.clusterCa], [name === 'key' ? { cert: old.cert } : old, clusterCa])
    t.throws(() => requireIntact(trust), { code: 'PkiUnusable' })
  }
})
