import { chmod, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { loadOrCreateIdentity } from '../../../../src/etcd/process/identity.ts'
import { temporaryDirectory } from '../../../support/server.ts'

const UNPRIVILEGED_UID = 65_534

/** Runs an action without root privileges, which would bypass file permissions. */
async function runUnprivileged<T> (action: () => Promise<T>): Promise<T> {
  if (process.geteuid?.() !== 0) return action()
  process.seteuid?.(UNPRIVILEGED_UID)
  try {
    return await action()
  } finally {
    process.seteuid?.(0)
  }
}

t.test('reports a permission error on the identity file and does not overwrite the file', async t => {
  const dataDir = await temporaryDirectory(t)
  const path = join(dataDir, 'etcd.json')
  const content = JSON.stringify({ formed: true })
  await chmod(dataDir, 0o777)
  await writeFile(path, content, { mode: 0o000 })
  for (const hasData of [true, false]) {
    const loading = runUnprivileged(async () => loadOrCreateIdentity(dataDir, '127.0.0.1', hasData))
    await t.rejects(loading, { code: 'IdentityUnreadable', message: /EACCES/, cause: { code: 'EACCES', path } })
  }
  await chmod(path, 0o600)
  t.equal(await readFile(path, 'utf8'), content)
})

t.test('reports a missing or malformed identity file as lost if the member has data', async t => {
  const dataDir = await temporaryDirectory(t)
  await t.rejects(loadOrCreateIdentity(dataDir, '127.0.0.1', true), { code: 'IdentityLost' }, 'missing')
  await writeFile(join(dataDir, 'etcd.json'), '{')
  await t.rejects(loadOrCreateIdentity(dataDir, '127.0.0.1', true), { code: 'IdentityLost' }, 'malformed')
})
