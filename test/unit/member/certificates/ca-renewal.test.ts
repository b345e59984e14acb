import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { decideRenewal, findForeignCa, mergeBundles } from '../../../../src/member/certificates/ca-renewal.ts'
import type { InstalledCa } from '../../../../src/member/certificates/ca-renewal.ts'
import { isIssuedBy, isSameCa, preferRenewed, validateCa } from '../../../../src/pki/authority.ts'
import { createCa, fingerprint, issueCertificate, MEMBER_PROFILE, reissueCa } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { parseBundle } from '../../../../src/pki/pem.ts'
import { expiresAfter, isCaRenewalDue } from '../../../../src/pki/validity.ts'

const DAY_MS = 24 * 3_600_000
const daysAgo = (days: number): Date => new Date(Date.now() - days * DAY_MS)
const install = (ca: CertifiedKey): InstalledCa => ({ ...ca, usages: MEMBER_PROFILE.usages })

const own = await createCa('etcd-ca', daysAgo(3_640))
const company = await createCa('company', daysAgo(3_640))
const renewed = await reissueCa(company)

t.test('a reissued CA verifies the certificates that it issued before', async t => {
  const { cert } = await issueCertificate(company, { ...MEMBER_PROFILE, names: [] })
  t.ok(isIssuedBy(cert, renewed))
  t.ok(expiresAfter(renewed, company.cert))
  t.ok(isSameCa(renewed, company.cert))
  t.equal(fingerprint(renewed), fingerprint(company.cert))
})

t.test('a CA that is reissued on a host whose clock is ahead is valid on the others', async t => {
  t.equal(validateCa(await reissueCa(own, daysAgo(-2)), MEMBER_PROFILE.usages), undefined)
})

t.test('only our own CA is reissued, and any other needs a later, valid version from its issuer', async t => {
  const young = await createCa('etcd-ca', daysAgo(10))
  const future = await createCa('company', daysAgo(-2))
  const expired = await createCa('company', daysAgo(5_000))
  const cases: Record<string, [InstalledCa, offered: string | undefined, string]> = {
    'our own': [install(own), undefined, 'reissue'],
    'our own, without its key': [{ ...install(own), key: undefined }, undefined, 'refuse'],
    'our own, beside another that is offered': [install(young), renewed, 'keep'],
    'likewise, but it is due': [install(own), renewed, 'reissue'],
    'likewise, without its key': [{ ...install(own), key: undefined }, renewed, 'keep'],
    'our own cluster CA': [install(await createCa('kubernetes-ca')), undefined, 'reissue'],
    'a company\'s': [install(company), undefined, 'refuse'],
    'its renewed version': [install(company), renewed, 'install'],
    'on a node without its key': [{ ...install(company), key: undefined }, renewed, 'install'],
    'in a bundle with the old one': [install(company), company.cert + renewed, 'install'],
    'the installed version': [install(company), company.cert, 'keep'],
    'an earlier version': [install({ ...company, cert: renewed }), company.cert, 'refuse'],
    'a version that is not valid yet': [install(future), await reissueCa(future, daysAgo(-4)), 'refuse'],
    'a version that has expired too': [install(expired), await reissueCa(expired, daysAgo(4_000)), 'refuse']
  }
  for (const [name, [ca, bundle, expected]] of Object.entries(cases)) {
    const offered = bundle === undefined ? undefined : [{ file: 'ca.crt', bundle }]
    t.equal(decideRenewal(ca, offered, Date.now()).kind, expected, name)
  }
})

t.test('a renewal keeps the other CAs in the installed bundle', async t => {
  const ca = install({ ...company, cert: company.cert + own.cert })
  const renewal = decideRenewal(ca, [{ file: 'ca.crt', bundle: renewed }], Date.now())
  t.strictSame(renewal, { kind: 'install', cert: parseBundle(renewed + own.cert).join('') })
})

t.test('a renewal trusts no CA that comes with the renewed one', async t => {
  const renewal = decideRenewal(install(company), [{ file: 'ca.crt', bundle: renewed + own.cert }], Date.now())
  t.strictSame(renewal, { kind: 'install', cert: parseBundle(renewed).join('') })
})

t.test('a renewal must not change which certificates are accepted', async t => {
  const directory = t.testdir({ 'ca.crt': company.cert, 'ca.key': company.key })
  for (const [extension, cause] of [
    ['nameConstraints=critical,permitted;DNS:example.com', /name constraints/],
    ['subjectKeyIdentifier=01:02:03', /key identifier/],
    ['extendedKeyUsage=serverAuth', /client/]
  ] as const) {
    await writeFile(join(directory, 'extensions'), extension)
    const args = ['x509', '-in', 'ca.crt', '-signkey', 'ca.key', '-days', '900', '-extfile', 'extensions']
    const bundle = execFileSync('openssl', args, { cwd: directory, stdio: 'pipe' }).toString()
    t.match(decideRenewal(install(company), [{ file: 'ca.crt', bundle }], Date.now()), { cause }, extension)
  }
})

t.test('a merged bundle has only the first version of each CA', async t => {
  t.equal(mergeBundles([renewed, company.cert + own.cert]), parseBundle(renewed + own.cert).join(''))
})

t.test('a CA with the same name and another key is foreign', async t => {
  const offered = { file: 'ca.crt', bundle: (await createCa('company')).cert }
  t.equal(findForeignCa([install(company)], [offered]), offered)
  t.equal(findForeignCa([install(own), install(company)], [{ file: 'ca.crt', bundle: renewed }]), undefined)
})

t.test('an old token does not undo a renewal, but one for another CA takes effect', async t => {
  t.equal(preferRenewed(renewed, company.cert), renewed)
  t.equal(preferRenewed(company.cert, renewed), renewed)
  t.equal(preferRenewed(renewed, own.cert), own.cert)
  t.equal(preferRenewed(undefined, own.cert), own.cert)
})

t.test('a renewed intermediate must chain to the installed root', async t => {
  const namesake = await createCa('company')
  const intermediate = await createCa('intermediate')
  const directory = t.testdir({ 'ca.crt': intermediate.cert, 'extensions': 'authorityKeyIdentifier=keyid' })
  async function signWith (root: CertifiedKey, days: number): Promise<string> {
    await writeFile(join(directory, 'root.pem'), root.cert + root.key)
    const args = ['x509', '-in', 'ca.crt', '-CA', 'root.pem', '-set_serial', String(days), '-days', String(days)]
    return execFileSync('openssl', [...args, '-extfile', 'extensions'], { cwd: directory, stdio: 'pipe' }).toString()
  }
  const current = await signWith(company, 5)
  const later = await signWith(company, 900)
  await writeFile(join(directory, 'limit'), 'basicConstraints=critical,CA:TRUE,pathlen:0')
  const limitArgs = ['x509', '-in', 'root.pem', '-signkey', 'root.pem', '-days', '900', '-extfile', 'limit']
  const limitedRoot = execFileSync('openssl', limitArgs, { cwd: directory, stdio: 'pipe' }).toString()
  const chain = current + company.cert
  const cases: Record<string, [installed: string, offered: string, string]> = {
    'the same root': [chain, later, 'install'],
    'the same root, renewed too': [chain, later + renewed, 'install'],
    'the same root, renewed alone': [chain, current + renewed, 'refuse'],
    'the same root, which now forbids intermediates': [chain, later + limitedRoot, 'refuse'],
    'a root that becomes an intermediate': [intermediate.cert, await signWith(company, 4_000), 'refuse'],
    'the same root, which is not installed': [current, later, 'install'],
    'another root': [chain, await signWith(own, 900) + own.cert, 'refuse'],
    'another root, and none is installed': [current, await signWith(own, 900), 'refuse'],
    'another root with the same name': [chain, await signWith(namesake, 900) + namesake.cert, 'refuse'],
    'likewise, and none is installed': [current, await signWith(namesake, 900), 'refuse'],
    'itself': [chain, intermediate.cert, 'refuse']
  }
  for (const [name, [cert, bundle, expected]] of Object.entries(cases)) {
    const renewal = decideRenewal(install({ ...intermediate, cert }), [{ file: 'ca.crt', bundle }], Date.now())
    t.equal(renewal.kind, expected, name)
  }
})

t.test('a CA is due 90 days before it expires, even if it is new', async t => {
  t.ok(isCaRenewalDue({ notBeforeMs: 0, notAfterMs: 30 * DAY_MS }, 0))
  t.notOk(isCaRenewalDue({ notBeforeMs: 0, notAfterMs: 91 * DAY_MS }, 0))
})
