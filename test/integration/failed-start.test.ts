import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import { createJoinToken, startJoiner, startServer, temporaryDirectory } from '../support/server.ts'

t.test('joins the existing cluster after a failed start left a database but no WAL (k0s #5149)', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  for (const leftover of ['etcd/member/snap/db', 'pki/ca.crt']) {
    await mkdir(join(dataDir, dirname(leftover)), { recursive: true })
    await writeFile(join(dataDir, leftover), 'leftovers')
  }
  const joiner = startJoiner(t, `--data-dir=${dataDir}`, '--name=m2', await createJoinToken(server))
  t.has(await joiner.waitForEvent('voter'), { node: 'm2', members: 2 })
})
