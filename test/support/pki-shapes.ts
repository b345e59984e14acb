/** Certificate hierarchies and directory layouts that mimic other tools. */
import 'reflect-metadata'
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as x509 from '@peculiar/x509'
import { startCluster } from './etcd.ts'
import type { Teardown } from './etcd.ts'
import { newCa, newLeaf, permitOnly, RSA } from './foreign-certificates.ts'
import type { LeafOptions, TestCert } from './foreign-certificates.ts'
import { temporaryDirectory } from './server.ts'

export interface PkiShape {
  /** The files in `--pki-dir`, keyed by relative path. */
  readonly files: Readonly<Record<string, string>>
  /** The CA that issues the existing member's certificate. */
  readonly issuer: TestCert
  /** The existing member's CA bundle. Default: the issuer. If set, the issuer is appended to the member's chain. */
  readonly trusted?: string
  readonly leaf?: LeafOptions
  readonly etcdFlags?: readonly string[]
}

function kubeadmLayout (issuer: TestCert, bundle = issuer.cert): PkiShape {
  return { issuer, files: { 'etcd/ca.crt': bundle, 'etcd/ca.key': issuer.key } }
}

const root = await newCa('root')
const intermediate = await newCa('intermediate', { issuer: root })
const other = await newCa('other')
const kubeadm = await newCa('etcd-ca', { algorithm: RSA, keyFormat: 'pkcs1' })
const cfssl = await newCa('cfssl', { keyFormat: 'sec1', keyId: 'sha1' })
const constrained = await newCa('vault', {
  issuer: root, extensions: [permitOnly({ dNSName: 'example.com' }, { iPAddress: '127.0.0.0/8' })]
})
const p521 = await newCa('p521', { algorithm: { name: 'ECDSA', namedCurve: 'P-521' }, keyId: 'none' })

/** PKIs with which a join must succeed. */
export const VALID_SHAPES: Readonly<Record<string, PkiShape>> = {
  'kubeadm built with Go 1.25': {
    issuer: kubeadm, files: { ...kubeadmLayout(kubeadm).files, 'ca.crt': other.cert, 'ca.key': other.key }
  },
  'kubeadm with an external cluster CA': {
    issuer: kubeadm, files: { ...kubeadmLayout(kubeadm).files, 'ca.crt': other.cert }
  },
  'cfssl': { issuer: cfssl, files: { 'ca.pem': cfssl.cert, 'ca-key.pem': cfssl.key } },
  'cfssl, with the same subject for CA and member': { ...kubeadmLayout(cfssl), leaf: { commonName: 'cfssl' } },
  'a member certificate with an incorrect authority key ID': {
    ...kubeadmLayout(root), leaf: { extensions: [new x509.AuthorityKeyIdentifierExtension('abcd')] }
  },
  'cert-manager, with etcd trusting only the root': {
    issuer: intermediate,
    trusted: root.cert,
    files: { 'ca.crt': root.cert, 'tls.crt': intermediate.cert, 'tls.key': intermediate.key }
  },
  'Vault pem_bundle, with the key first and no final newline':
    kubeadmLayout(intermediate, (intermediate.key + intermediate.cert + root.cert).trim()),
  'Vault intermediate with name constraints': { ...kubeadmLayout(constrained), leaf: { commonName: 'etcd.local' } },
  'an intermediate without its root': kubeadmLayout(intermediate),
  'a rotation bundle with the signing CA last': {
    ...kubeadmLayout(root, other.cert + root.cert), issuer: other, trusted: other.cert + root.cert
  },
  'P-521 without a key ID, with comments and CRLF':
    kubeadmLayout(p521, `# CA\n${p521.cert}`.replaceAll('\n', '\r\n')),
  'Ed25519': kubeadmLayout(await newCa('ed25519', { algorithm: { name: 'Ed25519' } })),
  'RSA-1024': kubeadmLayout(await newCa('legacy', { algorithm: { ...RSA, modulusLength: 1_024 } }))
}

const withSigner = (signer: TestCert): PkiShape => ({ ...kubeadmLayout(signer), issuer: root })
const serverUsage = new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth])
const serverOnly = await newCa('web', { extensions: [serverUsage] })

/** PKIs with which a joiner's certificate would not work, with the expected diagnosis. */
export const INVALID_SHAPES: Readonly<Record<string, readonly [PkiShape, RegExp]>> = {
  'an expired CA': [withSigner(await newCa('old', { validDays: -1 })), /CN=old" expired/],
  'a certificate that is not a CA': [withSigner(await newLeaf(root)), /CN=etcd" cannot sign/],
  'a CA restricted to servers': [withSigner(serverOnly), /CN=web" lacks .* clientAuth/],
  'a CA that etcd does not trust': [withSigner(other), /the member at https:\S+ rejected/],
  'a bundle without the existing member\'s issuer': [withSigner(intermediate), /would not trust .*CN=root/],
  '--peer-cert-allowed-cn': [
    { ...kubeadmLayout(root), etcdFlags: ['--peer-cert-allowed-cn=etcd'] }, /rejected.*excludes lockkeeper-member/
  ]
}

/** Writes files, keyed by relative path, to a new temporary directory, and returns its path. */
export async function writeTree (t: Teardown, files: Readonly<Record<string, string>>): Promise<string> {
  const directory = await temporaryDirectory(t)
  for (const [name, content] of Object.entries(files)) {
    await mkdir(dirname(join(directory, name)), { recursive: true })
    await writeFile(join(directory, name), content)
  }
  return directory
}

/** Writes a PKI to disk, and starts a one-member cluster that uses it. */
export async function startClusterWith (t: Teardown, shape: PkiShape) {
  const { files, issuer, trusted, etcdFlags = [] } = shape
  const leaf = await newLeaf(issuer, shape.leaf)
  const chain = trusted === undefined ? leaf.cert : leaf.cert + issuer.cert
  const directory = await writeTree(t, { ca: trusted ?? issuer.cert, cert: chain, key: leaf.key })
  const tls = { ca: join(directory, 'ca'), cert: join(directory, 'cert'), key: join(directory, 'key') }
  const { first } = await startCluster(t, { tls, extraArgs: etcdFlags })
  return { member: first, tls, pkiDir: await writeTree(t, files) }
}
