import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import fc from 'fast-check'
import t from 'tap'
import { etcdEndpoint } from '../../../../src/config/parse.ts'
import { readBundleEndpoints, writeClientBundle } from '../../../../src/member/certificates/client-bundle.ts'
import { allowsUsage } from '../../../../src/pki/authority.ts'
import { createCa, reissueCa } from '../../../../src/pki/certificates.ts'
import { readPair } from '../../../../src/pki/files.ts'
import { listCrashStates, listTree } from '../../support/flushes.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const ca = await createCa('etcd-ca')
const endpoints = ['https://a:2379', 'https://b:2379']
const spec = { name: 'app', hasCommonName: true, ttlMs: 3_600_000, ca, trustBundle: ca.cert, endpoints }

t.test('writes a client-only certificate and an environment file that a shell can source', async t => {
  const bundle = await writeClientBundle(join(scratchDirectory(t), 'it\'s $HOME'), spec)
  const certificate = new X509Certificate(readFileSync(bundle.cert))
  t.equal(certificate.subject, 'CN=app')
  t.same([allowsUsage(certificate, 'client'), allowsUsage(certificate, 'server')], [true, false])
  t.equal(statSync(bundle.key).mode & 0o777, 0o600)
  const script = '. "$0"; printenv ETCDCTL_ENDPOINTS ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY'
  t.same(execFileSync('sh', ['-c', script, bundle.env], { encoding: 'utf8' }).trim().split('\n'),
    ['https://a:2379,https://b:2379', bundle.ca, bundle.cert, bundle.key])
})

function isAcceptedEndpoint (url: string): boolean {
  try {
    return etcdEndpoint(url) === url
  } catch {
    return false
  }
}

t.test('any endpoints that the command accepts read back unchanged, both in Lockkeeper and in a shell', async t => {
  const directory = scratchDirectory(t)
  const anyHost = fc.string({ unit: fc.constantFrom(...'a1.-_+~$,;=\'"ü'.split('')), minLength: 1, maxLength: 3 })
  const anyEndpoint = anyHost.map(host => `https://${host}:2379`).filter(isAcceptedEndpoint)
  await fc.assert(fc.asyncProperty(fc.array(anyEndpoint, { minLength: 1 }), async urls => {
    const { env } = await writeClientBundle(directory, { ...spec, endpoints: urls, hasExplicitEndpoints: true })
    assert.deepEqual(await readBundleEndpoints(directory), { urls, areExplicit: true })
    assert.equal(String(execFileSync('sh', ['-c', '. "$0"; printf %s "$ETCDCTL_ENDPOINTS"', env])), urls.join(','))
  }), { seed: 1, numRuns: 20 })
  t.pass('20 bundles')
})

t.test('renews a client after its CA was renewed', async t => {
  const directory = scratchDirectory(t)
  t.equal((await writeClientBundle(directory, spec)).hasCaChanged, false)
  const trustBundle = await reissueCa(spec.ca)
  const { ca, hasCaChanged } = await writeClientBundle(directory, { ...spec, trustBundle })
  t.equal(readFileSync(ca, 'utf8'), trustBundle)
  t.equal(hasCaChanged, true)
  t.equal((await writeClientBundle(directory, { ...spec, trustBundle })).hasCaChanged, false)
})

t.test('renews the same client, but overwrites neither another client nor another CA', async t => {
  const directory = t.testdir({ kubernetes: { 'ca.crt': 'the Kubernetes CA' }, app: {} })
  const { cert } = await writeClientBundle(join(directory, 'app'), spec)
  const first = readFileSync(cert, 'utf8')
  await t.rejects(writeClientBundle(join(directory, 'app'), { ...spec, name: 'other' }), { message: /client.crt/ })
  await t.rejects(writeClientBundle(join(directory, 'kubernetes'), spec), { message: /different CA/ })
  t.equal(readFileSync(join(directory, 'kubernetes', 'ca.crt'), 'utf8'), 'the Kubernetes CA')
  await writeClientBundle(join(directory, 'app'), spec)
  t.not(readFileSync(cert, 'utf8'), first)
})

t.test('a rerun finishes a bundle that a power failure has interrupted', async t => {
  const directory = scratchDirectory(t)
  for (const crashed of await listCrashStates(t, directory, async () => writeClientBundle(directory, spec))) {
    t.ok(await readPair(await writeClientBundle(crashed, spec)))
    t.same(listTree(crashed), ['ca.crt', 'client.crt', 'client.key', 'etcdctl.env'])
  }
})

t.test('a renewal that omits --no-common-name is refused', async t => {
  const directory = scratchDirectory(t)
  await writeClientBundle(directory, spec)
  await writeClientBundle(directory, { ...spec, hasCommonName: false })
  await writeClientBundle(directory, { ...spec, hasCommonName: false })
  await t.rejects(writeClientBundle(directory, spec), { message: '--no-common-name' })
})
