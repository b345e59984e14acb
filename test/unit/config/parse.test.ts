import t from 'tap'
import { listenAddress } from '../../../src/config/parse.ts'

t.test('an empty or wildcard listen host means all interfaces', async t => {
  for (const text of [':1', '0.0.0.0:1', '[::]:1']) t.strictSame(listenAddress(text), { host: undefined, port: 1 })
  t.strictSame(listenAddress('[::1]:1'), { host: '::1', port: 1 })
})
