import t from 'tap'
import { etcdEndpoint, httpsUrl, listenAddress } from '../../../src/config/parse.ts'

t.test('an empty or wildcard listen host means all interfaces', async t => {
  for (const text of [':1', '0.0.0.0:1', '[::]:1']) t.strictSame(listenAddress(text), { host: undefined, port: 1 })
  t.strictSame(listenAddress('[::1]:1'), { host: '::1', port: 1 })
})

t.test('rejects a URL that could not be stored and read back', async t => {
  t.throws(() => httpsUrl('https://join.example/\u0001'), /Expected an https URL/)
  t.throws(() => etcdEndpoint('https://$(id):2379'), /Expected an etcd client URL/)
  t.equal(etcdEndpoint('https://[::1]:2379/'), 'https://[::1]:2379')
})

t.test('a list of URLs is not taken for one URL with a long path', async t => {
  for (const list of ['https://a.example/etcd,https://b.example/etcd', 'https://a.example/;https://b.example']) {
    t.throws(() => httpsUrl(list), /not a list/, list)
  }
  t.equal(httpsUrl('https://a.example/zones/a,b/'), 'https://a.example/zones/a,b')
})

t.test('an etcd endpoint may be a TLS socket with an absolute path', async t => {
  for (const url of ['unixs:///run/k0s/etcd/localhost:2379', 'unixs:///etcd.sock', `unixs:///${'a'.repeat(106)}`]) {
    t.equal(etcdEndpoint(url), url)
  }
  const invalid = [
    'unix:///run/etcd.sock', 'unixs://localhost:2379', 'unixs:///run/', 'unixs:///$(id)/a', `unixs:///${'a'.repeat(107)}`
  ]
  for (const url of invalid) t.throws(() => etcdEndpoint(url), /Expected a TLS socket/, url)
})
