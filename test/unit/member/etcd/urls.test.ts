import { createSocket } from 'node:dgram'
import t from 'tap'
import { chooseFirstPeerUrl, fallbackPeerPort } from '../../../../src/member/etcd/urls.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'

t.test('the first member on loopback falls back to the port that its directory determines', async t => {
  // Reserve the port as another Lockkeeper process would, because binding it could break a concurrent test.
  // If this fails, such a process has the reservation, which serves this test equally well.
  const reservation = createSocket('udp4').bind(2380, '127.0.0.3')
  await new Promise(resolve => { reservation.on('listening', resolve).on('error', resolve) })
  t.teardown(() => { reservation.close() })

  const dir = new MemberDir('/srv/a')
  t.equal(await chooseFirstPeerUrl('127.0.0.1', dir), `https://127.0.0.1:${fallbackPeerPort(dir)}`)
  t.equal(await chooseFirstPeerUrl('10.0.0.1', dir), 'https://10.0.0.1:2380', 'never on a network address')
})

t.test('the fallback port depends on the directory, not on how its path is written', async t => {
  t.equal(fallbackPeerPort(new MemberDir('data')), fallbackPeerPort(new MemberDir(`${process.cwd()}/./data/`)))
  t.not(fallbackPeerPort(new MemberDir('/srv/a')), fallbackPeerPort(new MemberDir('/srv/b')))
})
