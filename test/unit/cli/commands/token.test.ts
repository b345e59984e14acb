import { join } from 'node:path'
import t from 'tap'
import { tokenCommand } from '../../../../src/cli/commands/token.ts'
import { resolveTarget } from '../../../../src/cli/target.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { startKubernetes } from '../../../support/kubernetes.ts'
import { lockkeeper, temporaryDirectory } from '../../../support/server.ts'
import { until } from '../../../support/until.ts'

t.test('creates and revokes Kubernetes tokens on a host without server state', async t => {
  const kubernetes = await startKubernetes(t, await createCa('ca'))
  const directory = await temporaryDirectory(t)
  const kubeconfig = join(directory, 'admin.conf')
  await kubernetes.writeKubeconfig(kubeconfig)
  const run = async (...args: readonly string[]) =>
    lockkeeper('token', ...args, `--kubeconfig=${kubeconfig}`, `--data-dir=${join(directory, 'none')}`)
  const ids: string[] = []
  for (const role of ['viewer', 'admin']) {
    ids.push((await run('create', `--role=${role}`)).stdout.split('.')[0] ?? '')
  }
  t.match(await run('revoke', ...ids), { code: 0, stdout: ids.map(id => `token ${id} revoked\n`).join('') })
  t.equal(kubernetes.secrets.size, 0)
})

t.test('preserves the cause if the kubeconfig cannot be read', async t => {
  const directory = await temporaryDirectory(t)
  const args = ['list', `--kubeconfig=${join(directory, 'missing.conf')}`, `--data-dir=${directory}`]
  const writes = t.capture(process.stderr, 'write')
  const command = tokenCommand().hook('preAction', async (_token, list) => {
    list.setOptionValue('target', await resolveTarget(list.opts()))
  })
  const error = await command.parseAsync(args, { from: 'user' }).catch((error: unknown) => error)
  t.match((error as Error).cause, { code: 'ENOENT' })
  // The warning comes from the store's own read, which may end after the command's.
  await until('the store has warned', () => writes.calls.length > 0)
  t.match(writes.args(), [[/^warning: .*missing\.conf/]])
})
