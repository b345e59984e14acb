/** Attaches to an etcd 3.7 that serves its clients on a TLS Unix socket, as k0s's does after 1.37. Requires Go. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import type { Finding } from '../../../src/api/status/findings.ts'
import { buildEtcd } from '../../support/etcd-releases.ts'
import { freeUrl } from '../../support/free-url.ts'
import { joinAsK0s, startK0s } from '../../support/k0s.ts'
import type { K0sController } from '../../support/k0s.ts'
import {
  createJoinToken, lockkeeper, readStatus, runJoin, startServer, temporaryDirectory
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const binary = await buildEtcd('3.7')
// The stand-ins for joining controllers run this one too.
process.env['LOCKKEEPER_ETCD_BINARY'] = binary

async function createSocketUrl (t: Test): Promise<string> {
  return `unixs://${await temporaryDirectory(t)}/localhost:2379`
}

async function serveAttached (t: Test, { dir, etcdTls }: K0sController, endpoint: string): Promise<TestServer> {
  const { ca, cert, key } = etcdTls
  const access = [`--etcd-endpoints=${endpoint}`, `--etcd-ca=${ca}`, `--etcd-cert=${cert}`, `--etcd-key=${key}`]
  return startServer(t, { flags: [...access, `--pki-dir=${join(dir, 'pki')}`] })
}

async function listFindingCodes ({ dataDir }: TestServer): Promise<string[]> {
  const { stdout } = await lockkeeper('doctor', '--json', `--data-dir=${dataDir}`)
  return (JSON.parse(stdout) as { findings: Finding[] }).findings.map(({ code }) => code)
}

for (const listeners of [['socket'], ['socket', 'port'], ['port']] as const) {
  t.test(`admits k0s controllers whose etcd listens on the ${listeners.join(' and the ')}`, async t => {
    const urls = { socket: await createSocketUrl(t), port: await freeUrl('https') }
    const clientUrl = listeners.map(name => urls[name]).join()
    const k0s = await startK0s(t, undefined, { clientUrl, binary })
    const server = await startServer(t, { flags: [`--k0s=${k0s.dir}`, `--etcd-endpoints=${urls.port},${urls.socket}`] })
    const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
    await Promise.all(['controller-2', 'controller-3'].map(async node => joinAsK0s(t, k0s, token, node)))

    // Only the local member returns its Status.
    const { admission } = await until('all three members are voters that respond', async () => {
      const status = await readStatus(server)
      const states = status.members.filter(({ role }) => role === 'voter').map(({ health }) => health)
      return states.sort().join() === 'healthy,reachable,reachable' && status
    })
    // All three peer URLs are on this host, so only the client URL identifies the local member.
    t.equal(admission.protection?.controllers[0]?.name, 'controller-1')
    t.notOk((await listFindingCodes(server)).includes('ClientUrlUnreachable'))
  })
}

t.test('the commands work through the socket, and a joiner must match the restrictions on it', async t => {
  const socketUrl = await createSocketUrl(t)
  const extraArgs = ['--client-cert-allowed-hostname=localhost', '--quota-backend-bytes=3000000000']
  const k0s = await startK0s(t, undefined, { clientUrl: socketUrl, binary, extraArgs })
  const server = await serveAttached(t, k0s, socketUrl)
  const directory = await temporaryDirectory(t)
  for (const command of [['status'], ['doctor'], ['defrag'], ['backup', join(directory, 'backup.tgz')]]) {
    t.match(await lockkeeper(...command, `--data-dir=${server.dataDir}`), { code: 0 }, command.join(' '))
  }

  const joinArgs = [await createJoinToken(server), '--check', '--name=second', `--data-dir=${directory}/member`,
    `--peer-url=${await freeUrl('https')}`]
  t.match(await runJoin(...joinArgs), { errorCode: 'AccessFlagsDiffer', stdout: 'allowed-hostname=localhost' })
  t.match(await runJoin(...joinArgs, '--', '--client-cert-allowed-hostname=localhost'), { code: 0 })

  await k0s.etcd.kill9()
  await until('the server is not ready', async () => (await server.request('GET', '/readyz')).status === 503)
  k0s.etcd.restart()
  await until('the server is ready again', async () => (await server.request('GET', '/readyz')).status === 200)
})

t.test('a socket that is only advertised is never used', async t => {
  const socketUrl = await createSocketUrl(t)
  let connections = 0
  const bystander = createServer(socket => {
    connections++
    socket.destroy()
  }).listen(socketUrl.replace('unixs://', ''))
  t.teardown(() => bystander.close())
  await once(bystander, 'listening')
  const clientUrl = await freeUrl('https')
  const k0s = await startK0s(t, undefined, { clientUrl, advertiseClientUrl: socketUrl, binary })
  const server = await serveAttached(t, k0s, clientUrl)
  t.match(await lockkeeper('doctor', `--data-dir=${server.dataDir}`), { code: 0 })
  t.equal(connections, 0)
})

t.test('the certificate must name the socket\'s file, as for etcdctl', async t => {
  const socketUrl = (await createSocketUrl(t)).replace('localhost:2379', 'etcd.sock')
  const { etcdTls: { ca, cert, key } } = await startK0s(t, undefined, { clientUrl: socketUrl, binary })
  const result = await lockkeeper('status', `--etcd-endpoints=${socketUrl}`, `--etcd-ca=${ca}`, `--etcd-cert=${cert}`,
    `--etcd-key=${key}`)
  t.not(result.code, 0)
  t.match(result.stdout + result.stderr, 'not valid for etcd.sock')
})
