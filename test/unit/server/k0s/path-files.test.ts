import assert from 'node:assert/strict'
import { join } from 'node:path'
import fc from 'fast-check'
import t from 'tap'
import { readPath, savePath } from '../../../../src/server/k0s/path-files.ts'

t.test('any path reads back unchanged', async t => {
  const file = join(t.testdir(), 'wal-dir')
  const anyPath = fc.string({ unit: fc.constantFrom(...'a/ \t\r\n\u2028'.split('')) }).map(text => `/${text}`)
  await fc.assert(fc.asyncProperty(anyPath, async path => {
    await savePath(file, path)
    assert.equal(await readPath(file), path)
  }), { seed: 1, numRuns: 50 })
  t.pass('50 paths')
})
