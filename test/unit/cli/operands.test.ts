import { execFileSync, spawn } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { encodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import { readJoinToken } from '../../../src/cli/operands.ts'
import { createCa } from '../../../src/pki/certificates.ts'

t.test('a token from a pipe is available more than once', async t => {
  const pipe = join(t.testdir(), 'pipe')
  execFileSync('mkfifo', [pipe])
  const token = { server: 'https://m1:9443', ca: (await createCa('ca')).cert, bearer: 'abcdef.0123456789abcdef' }
  const read = async () => readJoinToken(undefined, pipe, new AbortController().signal)
  await Promise.all([writeFile(pipe, encodeJoinToken(token)), read()])

  // A second read of the pipe then finds it empty, instead of hanging.
  const writer = spawn('sh', ['-c', ': > "$0"', pipe])
  t.teardown(() => writer.kill())
  t.has(await read(), token)
})
