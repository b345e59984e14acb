/** Tests what `status` and `doctor` report about an etcd that is running out of file descriptors. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import t from 'tap'
import { checkClientUrls } from '../../../src/cli/doctor/access.ts'
import { replaceHost, urlPort } from '../../../src/lib/net.ts'
import { startCluster } from '../../support/etcd.ts'
import { lockkeeper } from '../../support/server.ts'
import { view, voter } from '../../support/views.ts'

t.test('a member is reported by its metrics while it serves, and by its process once it does not', async t => {
  const { first } = await startCluster(t)
  const endpoints = `--etcd-endpoints=${first.clientUrl}`
  async function openConnections (count: number): Promise<void> {
    const sockets = Array.from({ length: count }, () => connect(urlPort(first.clientUrl), '127.0.0.1'))
    t.teardown(() => { for (const socket of sockets) socket.destroy() })
    await Promise.all(sockets.map(async socket => once(socket.on('error', () => undefined), 'connect')))
  }
  execFileSync('prlimit', [`--pid=${first.pid}`, '--nofile=400'])
  t.notMatch((await lockkeeper('doctor', endpoints)).stdout, 'FileDescriptorsLow')

  await openConnections(200)
  t.match((await lockkeeper('status', endpoints)).stdout, /\[FileDescriptorsLow\] m1 .* limit of 400/)
  t.same((await lockkeeper('doctor', endpoints)).stdout.match(/\w+ +\[FileDescriptorsLow\] \w+/g),
    ['WARNING  [FileDescriptorsLow] m1'])

  await openConnections(200)
  t.match(await lockkeeper('doctor', endpoints),
    { code: 1, stdout: `ERROR    [FileDescriptorsLow] etcd (PID ${first.pid}) has 400 file descriptors open` })

  // Another host sees only the client port. Linux connects this address to the local host, but it is not loopback.
  const remote = voter('m1', { clientUrls: [replaceHost(first.clientUrl, '0.0.0.0')] })
  t.match(await checkClientUrls(view([remote])), [{ code: 'ClientUrlUnreachable', remediation: 'file descriptors' }])
})
