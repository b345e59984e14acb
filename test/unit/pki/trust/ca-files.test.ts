import { execFileSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { mock } from 'node:test'
import t from 'tap'
import { openCaFiles } from '../../../../src/pki/trust/ca-files.ts'

t.test('a read of the CA files that stalls is a retryable error', async t => {
  const directory = t.testdir({ 'ca.key': '' })
  const etcd = { cert: join(directory, 'ca.crt'), key: join(directory, 'ca.key') }
  // Opening a FIFO blocks until it has a writer.
  execFileSync('mkfifo', [etcd.cert])
  mock.timers.enable({ apis: ['setTimeout'] })
  const read = openCaFiles(directory, { cluster: undefined, etcd }).readEtcdCa()
  mock.timers.runAll()
  mock.timers.reset()
  await t.rejects(read, { code: 'CaFilesUnavailable' })
  await writeFile(etcd.cert, '')
})
