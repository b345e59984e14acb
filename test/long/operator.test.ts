/** A server as its operator sees it, on its own host and from others. */
import t from 'tap'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { parse } from 'yaml'
import { findFreePort } from '../../src/lib/free-port.ts'
import { startK0s } from '../support/k0s.ts'
import { createBearerToken, lockkeeper, startServer } from '../support/server.ts'
import { until } from '../support/until.ts'

const URL = '/v1beta1/etcd/members'

t.test('--listen :PORT means all addresses', async t => {
  const port = await findFreePort()
  const server = await startServer(t, { port, flags: [`--listen=:${port}`] })
  // A loopback address other than localhost's.
  const connection = connect(port, '127.0.0.2')
  await once(connection, 'connect')
  connection.destroy()
  t.match(server.output(), /API {4}https:/)
})

t.test('on the host of a server an operator needs no token to see, pause and change the cluster', async t => {
  const server = await startServer(t)
  const run = async (...args: readonly string[]): ReturnType<typeof lockkeeper> =>
    lockkeeper(...args, `--data-dir=${server.dataDir}`)
  const joinRequest = { node: 'a', peerAddress: 'https://127.0.0.1:1' }
  const tryToJoin = async (): ReturnType<typeof server.request> =>
    server.request('POST', `${URL}?dryRun=true`, await createBearerToken(server), joinRequest)
  t.match(await run('status'), { code: 0, stdout: /1 voter: it must not fail[^]*leader[^]*is let in/ })
  t.match(await run('doctor'), { code: 0, stdout: /^ADVICE {2}There is one voter/ })
  t.match(await run('pause'), { code: 2, stderr: /--yes/ })
  t.equal((await run('pause', '--yes', '--reason=an upgrade')).code, 0)
  await until('joiners are told of the pause', async () => (await tryToJoin()).text.includes('an upgrade'))
  const status = await run('status', '--json')
  t.match(JSON.parse(status.stdout), { failureTolerance: 0, admission: { blocker: { reason: 'Paused' } } })
  t.equal((await run('resume')).code, 0)
  await until('joiners are let in again', async () => (await tryToJoin()).text.includes('admit'))
  const list = await run('member', 'list', '--json')
  const [{ name }] = (JSON.parse(list.stdout) as { members: [{ name: string }] }).members
  t.match(await run('member', 'remove', name, '--yes'), { code: 3, stderr: /last voter/ })
})

t.test('the static pod serves an etcd with certificates as kubeadm makes them', async t => {
  const text = readFileSync(join(import.meta.dirname, '../../deploy/kubernetes/lockkeeper.yaml'), 'utf8')
  const pod = parse(text) as { spec: { containers: [{ args: string[] }] } }
  const [command, listen, ...flags] = pod.spec.containers[0].args
  t.same([command, listen], ['serve', '--listen=:9443'])
  // k0s names its files as kubeadm does.
  const { dir, etcd } = await startK0s(t)
  const server = await startServer(t, {
    flags: flags.map(flag => flag
      .replace('/etc/kubernetes/pki', `${dir}/pki`)
      .replace('https://127.0.0.1:2379', etcd.clientUrl))
  })
  t.match(await lockkeeper('doctor', `--data-dir=${server.dataDir}`), { code: 0 })
  t.match((await server.request('GET', '/v1beta1/ca', await createBearerToken(server))).text, /saKey|NoCaKeys/)
})
