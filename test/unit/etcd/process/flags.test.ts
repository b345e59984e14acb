import t from 'tap'
import { buildMemberArgs, parseFlags } from '../../../../src/etcd/process/flags.ts'

t.test('a member that others know by an address is also there for programs of its own host, on loopback', async t => {
  const listening = (clientUrl: string): string | undefined => {
    const flags = buildMemberArgs({ name: 'm', dataDir: 'd', peerUrl: 'https://10.0.0.1:2380', clientUrl, tls: undefined })
    return parseFlags(flags).get('listen-client-urls')
  }
  for (const [clientUrl, expected] of [
    ['https://10.0.0.1:2379', 'https://10.0.0.1:2379,https://127.0.0.1:2379'],
    ['https://127.0.0.1:2379', 'https://127.0.0.1:2379'],
    ['https://m.example:2379', 'https://0.0.0.0:2379']
  ] as const) t.equal(listening(clientUrl), expected, clientUrl)
})
