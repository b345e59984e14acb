import { join } from 'node:path'
import t from 'tap'
import { parseVersion } from '../../../../src/etcd/version.ts'
import { checkRevocationLists } from '../../../../src/member/etcd/revocation-lists.ts'

/** From `openssl ca -gencrl`, without and with a CRL number. */
const VERSION_1 = `-----BEGIN X509 CRL-----
MIGAMDQwBQYDK2VwMA0xCzAJBgNVBAMMAmNhFw0yNzAxMDEyMTMwNTJaFw0yNzAx
MzEyMTMwNTJaMAUGAytlcANBAMtYKdt7YogJnalKfiEx0sm3rieDBsYjo3KRkebB
FpXpKt2AwBHFWI8e12xJeWnmgVocdCqcnEa6HoEj2N46wgg=
-----END X509 CRL-----`
const VERSION_2 = `-----BEGIN X509 CRL-----
MIGTMEcCAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmNhFw0yNzAxMDEyMTMwNTJaFw0y
NzAxMzEyMTMwNTJaoA4wDDAKBgNVHRQEAwIBATAFBgMrZXADQQBT8zinkMDncF9V
aoO1ggjAS+6fdwm38ZJJzAcAAmV6uYaPP/1yvYSgs73Fj1E741F62F9ChY8QHZtD
TyOCUn8I
-----END X509 CRL-----`

const toDer = (pem: string): Buffer => Buffer.from(pem.replace(/-----.*-----/g, ''), 'base64')

t.test('accepts only the revocation lists that this version of etcd can parse', async t => {
  const directory = t.testdir({
    v1: toDer(VERSION_1), v2: toDer(VERSION_2), pem: VERSION_2, text: `Issuer: CN=ca\n${VERSION_2}`, empty: ''
  })
  const check = async (name: string, version: string): Promise<void> =>
    checkRevocationLists(new Map([['peer-crl-file', join(directory, name)]]), parseVersion(version)!)
  for (const name of ['v1', 'v2', 'pem']) await t.resolves(check(name, '3.5.33'), name)
  await t.rejects(check('empty', '3.5.33'), /not a certificate revocation list/)
  await t.rejects(check('text', '3.5.33'), /-outform DER/)
  await t.resolves(check('v2', '3.6.17'))
  await t.rejects(check('pem', '3.6.17'), /-outform DER/)
  await t.rejects(check('v1', '3.6.17'), /version 1/)
})
