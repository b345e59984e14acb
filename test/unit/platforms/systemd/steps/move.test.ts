import t from 'tap'
import { parseExtraFlags } from '../../../../../src/member/etcd/config.ts'
import { describeSchemeMismatch } from '../../../../../src/platforms/systemd/steps/move.ts'

t.test('finds listen URLs that serve the peer URL with another scheme', async t => {
  const cases: Record<string, [listenUrls: string | undefined, isMismatch: boolean]> = {
    'the default': [undefined, false],
    'the same scheme': ['https://0.0.0.0:2380', false],
    'another port, as behind NAT': ['https://0.0.0.0:12380', false],
    'HTTP on another port too': ['http://10.0.0.1:2381,https://10.0.0.1:2380', false],
    'HTTP': ['http://10.0.0.1:2380', true],
    'HTTP on another port': ['http://10.0.0.1:12380', true],
    'TLS only on another port': ['http://10.0.0.1:2380,https://10.0.0.1:2381', true]
  }
  for (const [name, [listenUrls, isMismatch]] of Object.entries(cases)) {
    const extraFlags = parseExtraFlags(listenUrls === undefined ? [] : [`--listen-peer-urls=${listenUrls}`])
    t.equal(describeSchemeMismatch('https://10.0.0.1:2380', extraFlags) !== undefined, isMismatch, name)
  }
})
