import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import t from 'tap'
import { CHUNK_BYTES } from '../../../../src/cluster/backup/chunks.ts'
import { gzip } from '../../../../src/cluster/backup/gzip.ts'

/** Zeros are compressed sooner than the random blocks before them. */
const BLOCKS = [0, 1, 2, 3, 4, 5, 6].map(i => i % 2 === 0 ? randomBytes(CHUNK_BYTES) : Buffer.alloc(CHUNK_BYTES))

t.test('gzip(1) reads the output, wherever the input ends', async t => {
  const inputs = {
    'no input': [],
    'less than a block': [Buffer.from('a'), Buffer.from('b')],
    'whole blocks': BLOCKS,
    'uneven chunks': [Buffer.from('a'), Buffer.concat(BLOCKS), randomBytes(CHUNK_BYTES - 1)]
  }
  for (const [name, chunks] of Object.entries(inputs)) {
    const input = await buffer(gzip(Readable.from(chunks)))
    t.ok(execFileSync('gzip', ['-d'], { input, maxBuffer: Infinity }).equals(Buffer.concat(chunks)), name)
  }
})

t.test('output that ends between two blocks is not valid', async t => {
  let output = Buffer.alloc(0)
  for await (const part of gzip(Readable.from(BLOCKS))) {
    if (output.length > 0) t.throws(() => gunzipSync(output), { code: 'Z_BUF_ERROR' })
    output = Buffer.concat([output, part])
  }
})

t.test('several blocks are compressed at once, but the input is not read far ahead', async t => {
  let readCount = 0
  async function * count (): AsyncGenerator<Buffer> {
    for (const block of BLOCKS) {
      readCount++
      yield block
    }
  }
  const output = gzip(count())
  await output.next() // The header.
  await output.next()
  t.equal(readCount, 3)
  await output.return(undefined)
})
