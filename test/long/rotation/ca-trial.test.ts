/** Tries unusual CAs on a real etcd, and at each place where a CA enters. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { tryCas } from '../../../src/cluster/bootstrap/trial.ts'
import { errorMessage } from '../../../src/lib/errors.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../src/pki/certificates.ts'
import { NO_TRUST } from '../../../src/pki/trust/trust.ts'
import type { StoredCa } from '../../../src/pki/trust/trust.ts'
import { findCaProblem } from '../../../src/pki/trust/validation.ts'
import { SUPPORTED_EXTENSIONS, UNSUPPORTED_EXTENSIONS } from './ca-extensions.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { newCa } from '../../support/foreign-certificates.ts'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper, temporaryDirectory } from '../../support/server.ts'

const NEGATIVE_SERIAL = ['-set_serial', '-5']
const UNKNOWN_CRITICAL = ['-addext', '1.2.3.4=critical,ASN1:NULL']
const SERVERS_ONLY = ['-addext', 'extendedKeyUsage=serverAuth']

const etcd = await findTestEtcd()
const scratchDir = await temporaryDirectory(t)
process.env['TMPDIR'] = scratchDir

type CaOnDisk = CertifiedKey & { readonly option: string }

/** @param key the PEM key of a CA to renew, or the encoding of a new key's curve */
async function makeCa (args: readonly string[], key = 'named_curve'): Promise<CaOnDisk> {
  const cwd = await temporaryDirectory(t)
  const openssl = (argv: readonly string[], input = ''): unknown => execFileSync('openssl', argv, { cwd, input })
  if (key.includes('KEY')) openssl(['pkey', '-out', 'ca.key'], key)
  else openssl(['ecparam', '-name', 'prime256v1', '-param_enc', key, '-genkey', '-noout', '-out', 'ca.key'])
  openssl(['req', '-x509', '-key', 'ca.key', '-subj', '/CN=company', '-days', '900', '-out', 'ca.crt', ...args])
  const read = async (name: string): Promise<string> => readFile(join(cwd, name), 'utf8')
  return { cert: await read('ca.crt'), key: await read('ca.key'), option: `--pki-dir=${cwd}` }
}

async function findRejection (ca: StoredCa, leaf?: CertifiedKey): Promise<string | undefined> {
  return tryCas([ca], etcd, undefined, leaf).then(() => undefined, errorMessage)
}

await t.test('a CA is accepted only with extensions that work', async t => {
  for (const [name, extension] of Object.entries({ ...SUPPORTED_EXTENSIONS, ...UNSUPPORTED_EXTENSIONS })) {
    const ca = await newCa('root', { extensions: [extension] })
    const problem = findCaProblem({ ...NO_TRUST, ca }) ?? await findRejection(ca)
    t.equal(problem === undefined, name in SUPPORTED_EXTENSIONS, `${name}: ${problem ?? 'accepted'}`)
    t.notMatch(problem ?? '', /did not become ready/, 'without a timeout')
  }
})

await t.test('the trial needs neither a key nor the usage clientAuth', async t => {
  const [plain, negative, critical] = [await makeCa([]), await makeCa(NEGATIVE_SERIAL), await makeCa(UNKNOWN_CRITICAL)]
  const issue = async (ca: CertifiedKey): Promise<CertifiedKey> =>
    issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1'] })
  const cases: Record<string, [StoredCa, CertifiedKey | undefined, RegExp?]> = {
    'explicit curve parameters': [await makeCa([], 'explicit'), undefined, /x509/],
    'an issuer that Go cannot parse': [{ ...plain, cert: plain.cert + negative.cert }, undefined, /negative serial/],
    'for servers only': [await makeCa(SERVERS_ONLY), undefined],
    'for servers only, and unusable': [await makeCa([...SERVERS_ONLY, ...UNKNOWN_CRITICAL]), undefined, /handshake/],
    'no key': [{ cert: plain.cert }, undefined],
    'no key, and Go cannot parse it': [{ cert: negative.cert }, undefined, /negative serial/],
    'no key, but a certificate': [{ cert: plain.cert }, await issue(plain)],
    'no key, but a certificate, and unusable': [{ cert: critical.cert }, await issue(critical), /handshake/]
  }
  for (const [name, [ca, leaf, expected]] of Object.entries(cases)) {
    const rejection = await findRejection(ca, leaf)
    if (expected === undefined) t.equal(rejection, undefined, name)
    else t.match(rejection, expected, name)
  }
  t.same((await readdir(scratchDir)).filter(name => name.startsWith('lockkeeper-trial')), [], 'nothing is left')
})

await t.test('every command that takes a CA refuses one that etcd cannot parse, and changes nothing', async t => {
  const good = await makeCa([])
  const bad = await makeCa(NEGATIVE_SERIAL)
  const renewed = await makeCa(['-days', '1800', ...NEGATIVE_SERIAL], good.key)
  const node = await RunNode.create(t, 'a')
  await lockkeeper('init', ...node.flags, good.option)
  await node.run()
  const dataDir = `--data-dir=${node.dataDir}`
  const out = await temporaryDirectory(t)
  const backup = join(out, 'backup.tgz')
  t.match(await lockkeeper('backup', backup, dataDir), { code: 0 })
  const fresh = [`--data-dir=${join(out, 'new')}`, bad.option]
  for (const args of [
    ['init', ...fresh],
    ['token', 'pre-shared', '--external-url=https://127.0.0.1:9443', bad.option],
    ['restore', backup, '--no-fence', '--no-systemd', '--dry-run', ...fresh],
    ['cert', 'rotate-ca', 'start', dataDir, bad.option],
    ['cert', 'renew-ca', dataDir, renewed.option]
  ]) {
    t.match(await lockkeeper(...args), { code: 1, stderr: /trial.*negative serial/s }, args.slice(0, 2).join(' '))
  }
  t.equal(await readFile(join(node.dataDir, 'member', 'pki', 'ca.crt'), 'utf8'), good.cert)
  t.notOk(existsSync(join(node.dataDir, 'member', 'pki', 'rotation.json')))
  t.notOk(existsSync(join(out, 'new', 'member', 'pki')))
  const usable = await makeCa(['-days', '1800'], good.key)
  t.match(await lockkeeper('cert', 'renew-ca', dataDir, usable.option), { code: 0 })
})
