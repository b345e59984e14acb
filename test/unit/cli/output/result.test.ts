import t from 'tap'
import { printResult } from '../../../../src/cli/output/result.ts'

t.test('prints JSON or text with a final newline, and nothing if the text is empty', async t => {
  const writes = t.capture(process.stdout, 'write')
  printResult('a', { json: true }, () => 'text')
  printResult('a', {}, result => `text ${result}`)
  printResult('a', {}, () => '')
  writes.restore()
  t.same(writes.args(), [['"a"\n'], ['text a\n']])
})
