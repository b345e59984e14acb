import { randomBytes } from 'node:crypto'
import { gzipSync } from 'node:zlib'
import fc from 'fast-check'
import t from 'tap'
import { LOG_OPTIONS } from '../../../src/lib/logger.ts'
import { redact } from '../../../src/lib/redact.ts'

const JOIN_TOKEN = gzipSync(randomBytes(900)).toString('base64')

t.test('tokens are redacted even if they are truncated or too long', async t => {
  t.equal(redact('"abcdef.0123456789abcdef"'), '"abcdef.[secret]"')
  t.equal(redact('abcdef.0123456789abcde'), 'abcdef.[secret]')
  t.equal(redact('abcdef.0123456789abcdefg'), 'abcdef.[secret]')
  t.equal(redact(JOIN_TOKEN), '[secret]')
  t.equal(redact(JOIN_TOKEN.slice(0, 50)), 'H4sI[secret]')
  t.equal(redact(JOIN_TOKEN.slice(50)), '[secret]')
})

t.test('every form of token is redacted when it is the only one in the text', async t => {
  t.equal(redact('%2Fabcdef%2e0123456789abcdef'), '%2Fabcdef%2e[secret]')
  t.equal(redact('abcdef.012345678a'), 'abcdef.[secret]')
  t.equal(redact(`8e9e05c52164694d.${'s'.repeat(32)}`), '8e9e05c52164694d.[secret]')
  t.equal(redact(`token "${'a+/0'.repeat(40)}"`), 'token "[secret]"')
})

t.test('a token is redacted after white space that JSON has escaped', async t => {
  t.equal(redact(JSON.stringify('\nabcdef.0123456789abcdef')), '"\\nabcdef.[secret]"')
  t.equal(redact(JSON.stringify('\rabcdef.0123456789abcde')), '"\\rabcdef.[secret]"')
  t.equal(redact(JSON.stringify(`\t8e9e05c52164694d.${'s'.repeat(32)}`)), '"\\t8e9e05c52164694d.[secret]"')
})

t.test('a token is redacted after any percent-encoded character, or an underscore', async t => {
  t.equal(redact('abcdef%252e0123456789abcdef'), 'abcdef%252e[secret]')
  for (const prefix of ['/%23', '/%252523', '/%3F', '/Bearer%20', '/token_']) {
    t.equal(redact(`${prefix}abcdef.0123456789abcdef`), `${prefix}abcdef.[secret]`)
    t.equal(redact(`${prefix}8e9e05c52164694d.${'s'.repeat(32)}`), `${prefix}8e9e05c52164694d.[secret]`)
  }
})

t.test('a log line stays valid JSON, and has no secret, whatever precedes a token', async t => {
  const anyPrefix = fc.string({ unit: fc.constantFrom(...'\n\r\t\b\f\u001b\u2028\\"/'.split('')), minLength: 1 })
  const anyToken = fc.constantFrom('abcdef.0123456789abcdef', JOIN_TOKEN, 'a'.repeat(200))
  fc.assert(fc.property(anyPrefix, anyToken, (prefix, token) => {
    const line = LOG_OPTIONS.hooks.streamWrite(JSON.stringify({ detail: prefix + token }))
    const { detail } = JSON.parse(line) as { detail: string }
    return detail.endsWith('[secret]')
  }), { seed: 1, numRuns: 500 })
  t.pass('500 lines')
})

t.test('a host name is not taken for a token of the wrong length', async t => {
  const hosts = [
    'etcd01.eucentral1.example.com', 'https://etcd01.eucentral1.example.com:2380', 'db.etcd01.eucentral1.internal',
    'etcd01.production1-eu.example.com', 'prod-etcd01.eucentral1production.example.com.',
    'https://etcd01.eucentral1:2380'
  ]
  for (const host of hosts) t.equal(redact(host), host)
})

t.test('a word of a secret\'s length is kept only if a domain follows it', async t => {
  for (const host of ['etcd01.switzerlandnorth.cloudapp.azure.com', 'etcd01.australiacentral-b.example.com']) {
    t.equal(redact(host), host)
  }
  for (const suffix of ['', '.', '. Try again.', '.txt', ':9443']) {
    t.equal(redact(`abcdef.abcdefghijklmnop${suffix}`), `abcdef.[secret]${suffix}`)
  }
})

t.test('a token is redacted at the end of a sentence, and a whole one even within a name', async t => {
  t.equal(redact('invalid: abcdef.0123456789abcde. Try again'), 'invalid: abcdef.[secret]. Try again')
  t.equal(redact('abcdef.0123456789abcdef.txt'), 'abcdef.[secret].txt')
  t.equal(redact('https://abcdef.0123456789abcdef.example.com'), 'https://abcdef.[secret].example.com')
})

t.test('paths, host names, member IDs and checksums are not redacted', async t => {
  const text = '/var/lib/etcd/member.aside-20260102T030405Z backup.20260102030405 node01.datacenter.example.com ' +
    `8e9e05c52164694d ${'0a'.repeat(32)}`
  t.equal(redact(text), text)
})
