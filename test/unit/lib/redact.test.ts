import { randomBytes } from 'node:crypto'
import { gzipSync } from 'node:zlib'
import t from 'tap'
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

t.test('paths, host names, member IDs and checksums are not redacted', async t => {
  const text = '/var/lib/etcd/member.aside-20260102T030405Z backup.20260102030405 node01.datacenter.example.com ' +
    `8e9e05c52164694d ${'0a'.repeat(32)}`
  t.equal(redact(text), text)
})
