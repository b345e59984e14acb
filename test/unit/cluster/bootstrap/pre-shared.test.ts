import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import type { TokenSpec } from '../../../../src/api/tokens/store.ts'
import { requireOpenWindow } from '../../../../src/cluster/bootstrap/bootstrap.ts'
import type { BootstrapWindow } from '../../../../src/cluster/bootstrap/election/rules.ts'
import { readSeed } from '../../../../src/cluster/bootstrap/pki-dir.ts'
import {
  createPreShared, preSharedPath, readPreShared, toBootstrapWindow
} from '../../../../src/cluster/bootstrap/pre-shared.ts'
import { createCa, generateLeafKey } from '../../../../src/pki/certificates.ts'
import { writePair } from '../../../../src/pki/files.ts'
import { clusterCaFiles, serviceAccountFiles } from '../../../../src/pki/trust/layout.ts'
import { listCrashStates, listTree } from '../../support/flushes.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const URL = 'https://etcd.example.com:9443'
const SPEC = { role: 'controller', ttlMs: 3_600_000, caKeys: true } as const

/** Creates a directory with a service account key, so that `readSeed` does not generate an RSA key at each call. */
async function createPkiDir (t: Test): Promise<string> {
  const pkiDir = scratchDirectory(t)
  await writeFile(serviceAccountFiles(pkiDir).key, await generateLeafKey())
  return pkiDir
}

t.test('tokens that are made at the same time share their CAs, and no secret is stored', async t => {
  const pkiDir = join(scratchDirectory(t), 'pki')
  const made = await Promise.all([createPreShared(pkiDir, URL, SPEC), createPreShared(pkiDir, URL, SPEC)])
  const { pki, settings, tokens } = await readSeed(pkiDir, {})
  t.same(settings, { 'external-url': URL })
  t.equal(tokens.length, 2)
  for (const { ca, bearer } of made) {
    t.equal(ca, pki.clusterCa.cert)
    t.notMatch(await readFile(preSharedPath(pkiDir), 'utf8'), bearer.slice(7))
  }
  t.not(pki.etcdCa.cert, pki.clusterCa.cert)
})

t.test('a single existing CA remains the etcd CA, and gets a cluster CA beside it', async t => {
  const pkiDir = scratchDirectory(t)
  const company = await createCa('company')
  await writePair(clusterCaFiles(pkiDir), company)
  const { ca } = await createPreShared(pkiDir, URL, SPEC)
  const { pki } = await readSeed(pkiDir, {})
  t.same([pki.etcdCa.cert, pki.clusterCa.cert].map(cert => cert.trim()), [company.cert.trim(), ca.trim()])
})

t.test('creates no CA beside one that lacks its key', async t => {
  const pkiDir = scratchDirectory(t)
  await writeFile(clusterCaFiles(pkiDir).cert, (await createCa('company')).cert)
  await t.rejects(createPreShared(pkiDir, URL, SPEC), /no CA key/)
})

t.test('refuses tokens that could not lead a joiner to the new cluster', async t => {
  const pkiDir = await createPkiDir(t)
  await createPreShared(pkiDir, URL, SPEC)
  await t.rejects(createPreShared(pkiDir, 'https://other:9443', SPEC), /not https:\/\/other/)
  await t.rejects(readSeed(pkiDir, { 'external-url': 'https://other:9443' }), /not https:\/\/other/)
  for (const file of Object.values({ ...clusterCaFiles(pkiDir) })) await rm(file)
  await t.rejects(readSeed(pkiDir, {}), /another cluster CA/)
  await writeFile(preSharedPath(pkiDir), '{"tokens": [')
  await t.rejects(readSeed(pkiDir, {}), /malformed/)
})

t.test('refuses to bootstrap once every token has expired', async t => {
  const pkiDir = await createPkiDir(t)
  await createPreShared(pkiDir, URL, { ...SPEC, ttlMs: -1 })
  await t.rejects(readSeed(pkiDir, {}), { code: 'TokenExpired' })
  await createPreShared(pkiDir, URL, SPEC)
  t.equal((await readSeed(pkiDir, {})).tokens.length, 1)
})

t.test('a rerun finishes the CAs that a power failure has interrupted', async t => {
  const create = async (pkiDir: string): Promise<unknown> => createPreShared(pkiDir, URL, SPEC)
  const directory = scratchDirectory(t)
  for (const crashed of await listCrashStates(t, directory, async () => create(directory))) {
    await create(crashed)
    t.same(listTree(crashed), listTree(directory))
  }
})

t.test('a directory keeps its deadline, until a new one is given or its tokens have expired', async t => {
  const pkiDir = await createPkiDir(t)
  async function remainingMinutes (spec: TokenSpec, bootstrapForMs?: number): Promise<number> {
    const { window } = await createPreShared(pkiDir, URL, spec, bootstrapForMs)
    return Math.ceil((window.closesAtMs - Date.now()) / 600_000) * 10
  }
  t.equal(await remainingMinutes({ ...SPEC, ttlMs: -1 }, 600_000), 10)
  t.equal(await remainingMinutes(SPEC), 120)
  t.equal(await remainingMinutes(SPEC, 1_800_000), 30)
  t.equal(await remainingMinutes(SPEC), 30)
  const seed = await readSeed(pkiDir, {})
  t.doesNotThrow(() => { requireOpenWindow(seed) })
  t.throws(() => { requireOpenWindow(seed, Date.now() + 1_800_000) }, { code: 'BootstrapExpired', message: /deadline/ })
  t.throws(() => { requireOpenWindow(seed, 0) }, { code: 'BootstrapExpired', message: /clock/ })
})

t.test('a directory without a deadline creates a cluster only while it has a token that expires', async t => {
  const pkiDir = scratchDirectory(t)
  const readWindow = async (): Promise<BootstrapWindow> =>
    toBootstrapWindow({ ...(await readPreShared(pkiDir))!, bootstrap: undefined })
  await createPreShared(pkiDir, URL, { ...SPEC, ttlMs: undefined })
  await t.rejects(readWindow().then(window => { requireOpenWindow({ window }) }), /has no deadline/)
  await createPreShared(pkiDir, URL, SPEC)
  const { expiresAt } = (await readPreShared(pkiDir))!.tokens[1]!.record
  t.has(await readWindow(), { closesAtMs: Date.parse(expiresAt!) })
})
