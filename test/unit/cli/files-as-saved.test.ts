import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { encodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import { readJoinToken } from '../../../src/cli/operands.ts'
import { readConfigFile } from '../../../src/config/file.ts'
import { note, peerUrl } from '../../../src/config/parse.ts'
import { readCredentials } from '../../../src/etcd/client/credentials.ts'
import { checkFilesReadable } from '../../../src/member/etcd/check-config.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { readFileIfExists } from '../../../src/pki/files.ts'
import { lockkeeper, temporaryDirectory } from '../../support/server.ts'

const ca = await createCa('ca')
const token = { server: 'https://m1:9443', ca: ca.cert, bearer: 'abcdef.0123456789abcdef' }

const asWindows = (text: string): string => `\uFEFF${text.replaceAll('\n', '\r\n')}`
const FORMS: Record<string, (text: string) => Buffer> = {
  'UTF-8 with a byte order mark': text => Buffer.from(asWindows(text)),
  'UTF-16LE': text => Buffer.from(asWindows(text), 'utf16le'),
  'UTF-16BE': text => Buffer.from(asWindows(text), 'utf16le').swap16()
}

async function save (t: Test, content: string | Buffer): Promise<string> {
  const path = join(await temporaryDirectory(t), 'file')
  await writeFile(path, content)
  return path
}

const readToken = async (path: string): Promise<unknown> => readJoinToken(undefined, path, new AbortController().signal)
const readConfig = async (path: string): Promise<unknown> => (await readConfigFile(path)).toJS()
const readPassword = async (passwordFile: string): Promise<string | undefined> =>
  (await readCredentials({ passwordFile })).credentials.password

for (const [form, encode] of Object.entries(FORMS)) {
  t.test(`reads ${form}`, async t => {
    t.has(await readToken(await save(t, encode(`${encodeJoinToken(token)}\n`))), token)
    t.same(await readConfig(await save(t, encode('name: é\nhold: 5s\n'))), { name: 'é', hold: '5s' })
    t.equal(await readPassword(await save(t, encode('sécret\n'))), 'sécret')
    const caFile = await save(t, encode(ca.cert))
    const pem = ca.cert.replaceAll('\n', '\r\n')
    t.equal((await readCredentials({ ca: caFile })).credentials.ca?.toString(), pem)
    t.equal(await readFileIfExists(caFile), pem)
  })

  t.test(`names a PEM file in ${form}, which etcd cannot read`, async t => {
    const path = await save(t, encode(ca.cert))
    await t.rejects(checkFilesReadable(new Map([['trusted-ca-file', path]])),
      { code: 'CertificateInvalid', message: path })
  })
}

t.test('passes a PEM file to etcd if only its line endings differ', async t => {
  const path = await save(t, ca.cert.replaceAll('\n', '\r\n'))
  await t.resolves(checkFilesReadable(new Map([['trusted-ca-file', path]])))
})

t.test('a password keeps its spaces, and loses the blank lines after it', async t => {
  for (const ending of ['', '\n', '\n\n', '\r\n \r\n']) {
    t.equal(await readPassword(await save(t, ` a b ${ending}`)), ' a b ')
  }
})

t.test('a token may be saved as an assignment', async t => {
  for (const prefix of ['export LOCKKEEPER_TOKEN=', 'LOCKKEEPER_TOKEN=', '$env:LOCKKEEPER_TOKEN = ']) {
    t.has(await readToken(await save(t, `${prefix}"${encodeJoinToken(token)}"\n`)), token, prefix)
  }
})

t.test('a config file may end its lines with CR, and what a web page has left in it is named', async t => {
  t.same(await readConfig(await save(t, 'name: m1\rhold: 5s\r# a\u00A0b\r')), { name: 'm1', hold: '5s' })
  await t.rejects(readConfig(await save(t, '```yaml\nhold: 5s\n```\n')), { message: /Markdown fence/ })
  await t.rejects(readConfig(await save(t, 'etcd-flags:\n\u00A0\u00A0metrics: basic\n')), { message: /no-break space/ })
})

t.test('a config file may have empty documents, but only one with options', async t => {
  t.same(await readConfig(await save(t, '---\nhold: 5s\n---\n')), { hold: '5s' })
  t.same(await readConfig(await save(t, '---\n---\n')), {})
  await t.rejects(readConfig(await save(t, 'hold: 5s\n---\ndry-run: true\n')), { message: /one YAML document/ })
})

t.test('refuses a file above 1 MiB, even one without an end', async t => {
  t.equal((await readFileIfExists(await save(t, Buffer.alloc(2 ** 20))))?.length, 2 ** 20)
  for (const read of [readToken, readConfig, readPassword, readFileIfExists]) {
    await t.rejects(read('/dev/zero'), { message: /\/dev\/zero is larger than 1 MiB/ })
  }
})

t.test('a peer URL loses a trailing slash, space or carriage return', async t => {
  for (const ending of ['/', ' ', '\r', '/\r']) t.equal(peerUrl(`https://m1:2380${ending}`), 'https://m1:2380')
})

t.test('a reason and a description have the limit of the API', async t => {
  t.equal(note('🔒'.repeat(500)), '🔒'.repeat(500))
  const text = 'x'.repeat(501)
  const results = await Promise.all([
    lockkeeper('pause', '--reason', text), lockkeeper('token', 'create', '--description', text)
  ])
  for (const result of results) t.match(result, { code: 2, stderr: /at most 500 characters/ })
})
