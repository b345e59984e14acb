import { createServer } from 'node:net'
import t from 'tap'
import { chooseFirstPeerUrl, fallbackPeerPort } from '../../../src/member/urls.ts'

t.test('the first member on loopback falls back to the port that its directory determines', async t => {
  // The listen call fails if another process has the port, which serves this test equally well.
  const standardPort = createServer().listen(2380, '127.0.0.1')
  await new Promise(resolve => { standardPort.on('listening', resolve).on('error', resolve) })
  t.teardown(() => { standardPort.close() })

  t.equal(await chooseFirstPeerUrl('127.0.0.1', '/srv/a'), `https://127.0.0.1:${fallbackPeerPort('/srv/a')}`)
  t.equal(await chooseFirstPeerUrl('10.0.0.1', '/srv/a'), 'https://10.0.0.1:2380', 'never on a network address')
})

t.test('the fallback port depends on the directory, not on how its path is written', async t => {
  t.equal(fallbackPeerPort('data'), fallbackPeerPort(`${process.cwd()}/./data/`))
  t.not(fallbackPeerPort('/srv/a'), fallbackPeerPort('/srv/b'))
})
