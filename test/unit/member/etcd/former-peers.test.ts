import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import t from 'tap'
import { listenForFormerPeers } from '../../../../src/member/etcd/former-peers.ts'
import { findFreePort } from '../../../../src/member/etcd/free-port.ts'

t.test('stops listening on time even if garbage collection runs', async t => {
  setFlagsFromString('--expose-gc')
  const collectGarbage = runInNewContext('gc') as () => void
  const listening = listenForFormerPeers(`https://127.0.0.1:${await findFreePort()}`, new AbortController().signal)
  const gcTimer = setInterval(collectGarbage, 50)
  t.teardown(() => { clearInterval(gcTimer) })
  t.same(await listening, [])
})
