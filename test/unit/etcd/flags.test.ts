import t from 'tap'
import { buildMemberArgs, parseFlags } from '../../../src/etcd/flags.ts'

t.test('the client listen URLs always cover loopback', async t => {
  const spec = { name: 'm', dataDir: 'd', peerUrl: 'https://10.0.0.1:2380', tls: undefined }
  for (const [clientUrl, expected] of [
    ['https://10.0.0.1:2379', 'https://10.0.0.1:2379,https://127.0.0.1:2379'],
    ['https://127.0.0.1:2379', 'https://127.0.0.1:2379'],
    ['https://m.example:2379', 'https://0.0.0.0:2379']
  ] as const) {
    t.equal(parseFlags(buildMemberArgs({ ...spec, clientUrl })).get('listen-client-urls'), expected, clientUrl)
  }
})

t.test('treats a negative number as a value, not as a flag', async t => {
  t.strictSame([...parseFlags(['--quota-backend-bytes', '-1'])], [['quota-backend-bytes', '-1']])
})

t.test('parses Go flag syntax, and prefers arguments to environment variables', async t => {
  const environment = new Map([['ETCD_A', 'env'], ['ETCD_DATA_DIR', '/data'], ['HOME', '/root']])
  const flags = parseFlags(['-a=1', '--b', 'x=y', '--c', '--a=2', '--d='], environment)
  t.strictSame(Object.fromEntries(flags), { 'a': '2', 'b': 'x=y', 'c': 'true', 'd': '', 'data-dir': '/data' })
})
