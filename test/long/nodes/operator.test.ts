/** Tests deploying and administering a server. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { parse } from 'yaml'
import { findFreePort } from '../../../src/member/etcd/free-port.ts'
import { startK0s } from '../../support/k0s.ts'
import { createBearerToken, lockkeeper, MEMBERS_PATH, readStatus, startServer } from '../../support/server.ts'
import type { CommandResult, HttpResponse } from '../../support/server.ts'
import { until } from '../../support/until.ts'

t.test('--listen :PORT listens on all addresses', async t => {
  const port = await findFreePort()
  const { dataDir, stop } = await startServer(t)
  await stop()
  const server = await startServer(t, { command: 'run', dataDir, port, flags: [`--listen=:${port}`] })
  // A server bound only to 127.0.0.1 would refuse this connection.
  const connection = connect(port, '127.0.0.2')
  await once(connection, 'connect')
  connection.destroy()
  t.match(server.stdout(), /API +https:/)
})

t.test('admin commands need no token on the server\'s host', async t => {
  const server = await startServer(t)
  const run = async (...args: readonly string[]): Promise<CommandResult> =>
    lockkeeper(...args, `--data-dir=${server.dataDir}`)
  const joinRequest = { node: 'a', peerAddress: 'https://127.0.0.1:1' }
  const dryRunJoin = async (): Promise<HttpResponse> =>
    server.request('POST', `${MEMBERS_PATH}/dry-run`, await createBearerToken(server), joinRequest)

  t.match(await run('status'), { code: 0, stdout: /^1 voter, failure tolerance: 0.*leader.*Admission: open/s })
  const status = await readStatus(server)
  t.match(status, { failureTolerance: 0, members: [{ role: 'voter', leader: true }] })
  t.equal(status.admission.blocker, null)
  t.match(await run('doctor'), { code: 0, stdout: /^WARNING .* voter/m })

  t.match(await run('pause'), { code: 2, stderr: /--yes/ })
  t.equal((await run('pause', '--yes', '--reason=an upgrade')).code, 0)
  await until('joiners receive the pause reason', async () => (await dryRunJoin()).text.includes('an upgrade'))
  t.match(await readStatus(server), { failureTolerance: 0, admission: { blocker: { reason: 'Paused' } } })
  t.equal((await run('resume')).code, 0)
  await until('admission resumes', async () => (await dryRunJoin()).text.includes('"admit"'))

  t.match(await run('member', 'list'), { code: 0, stdout: /leader +healthy +3\.\d+\.\d+ +[\d.]+ kB .* https:/ })
  const list = await run('member', 'list', '--json')
  const [{ name }] = (JSON.parse(list.stdout) as { members: [{ name: string }] }).members
  t.match(await run('member', 'remove', name, '--yes'), { code: 3, stderr: /last voter/ })
})

t.test('the flags in the static pod manifest work with a kubeadm PKI', async t => {
  const text = readFileSync(join(import.meta.dirname, '../../../deploy/kubernetes/lockkeeper.yaml'), 'utf8')
  const pod = parse(text) as { spec: { containers: [{ args: string[] }] } }
  t.has(pod.spec.containers[0], { image: 'lockkeeper:local', imagePullPolicy: 'Never' })
  const [command, listen, ...flags] = pod.spec.containers[0].args
  t.same([command, listen], ['serve', '--listen=:9443'])
  // k0s can stand in for kubeadm because both use the same PKI file names.
  const { dir, etcd } = await startK0s(t)
  const server = await startServer(t, {
    flags: flags.map(flag => flag
      .replace('/etc/kubernetes/pki', `${dir}/pki`)
      .replace('https://127.0.0.1:2379', etcd.clientUrl))
  })
  t.match(await lockkeeper('doctor', `--data-dir=${server.dataDir}`), { code: 0 })
  t.match((await server.request('GET', '/v1beta1/ca', await createBearerToken(server))).text, /saKey|NoCaKeys/)
})
