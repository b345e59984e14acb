import { execFileSync } from 'node:child_process'
import { build } from 'esbuild'
import t from 'tap'
import { decodeMessage } from '../../../../src/member/storage/messages.ts'
import { temporaryDirectory } from '../../../support/server.ts'

const MAX_UINT64 = 2n ** 64n - 1n
/** A message whose field 1 is MAX_UINT64. */
const MAX_UINT64_MESSAGE = '08ffffffffffffffffff01'

t.test('decodes uint64 fields with full precision', async t => {
  const encoded = Buffer.from(MAX_UINT64_MESSAGE, 'hex')
  t.equal(decodeMessage('WalMetadata', encoded).nodeId, MAX_UINT64)
  t.strictSame(decodeMessage('ConfState', encoded), { voters: [MAX_UINT64], learners: [] })
})

// protobufjs silently rounds 64-bit integers if it cannot load the `long` package.
t.test('keeps uint64 precision in a bundle that runs without node_modules', async t => {
  const contents = `
    import { decodeMessage } from '../../../../src/member/storage/messages.ts'
    process.stdout.write(String(decodeMessage('WalMetadata', Buffer.from('${MAX_UINT64_MESSAGE}', 'hex')).nodeId))`
  const outfile = `${await temporaryDirectory(t)}/bundle.cjs`
  await build({ stdin: { contents, resolveDir: import.meta.dirname }, bundle: true, platform: 'node', outfile })
  t.equal(execFileSync(process.execPath, [outfile], { encoding: 'utf8', env: {} }), String(MAX_UINT64))
})

t.test('gives absent fields their zero value', async t => {
  t.strictSame(decodeMessage('WalRecord', Buffer.alloc(0)), { type: 0n, crc: 0, data: Buffer.alloc(0) })
})

t.test('rejects malformed messages with a FormatError', async t => {
  const messages = {
    'zeroed bytes': '0000',
    'truncated varint': '08ffffff',
    'overlong varint': `08${'ff'.repeat(20)}01`,
    'length past the end': '1a0500',
    'group': '1b1c',
    'packed field': '0a020101',
    'too many fields': '0801'.repeat(1_025)
  }
  for (const [name, hex] of Object.entries(messages)) {
    t.throws(() => decodeMessage('ConfState', Buffer.from(hex, 'hex')), { name: 'FormatError' }, name)
  }
})
