import t from 'tap'
import { findExposedAddress } from '../../../../src/cluster/bootstrap/dev.ts'
import type { DevFacts } from '../../../../src/cluster/bootstrap/dev.ts'

const DEFAULTS: DevFacts = { listenHost: '127.0.0.1', peerUrl: undefined, memberPeerUrl: undefined, etcdFlags: [] }

const ALLOWED: Readonly<Record<string, Partial<DevFacts>>> = {
  'the defaults': {},
  'IPv6 loopback': { listenHost: '::1', peerUrl: 'https://[::1]:2380', memberPeerUrl: 'https://[::1]:2380' },
  'etcd on loopback and a socket': { etcdFlags: ['--listen-client-urls=https://127.0.0.2:2379,unix://etcd:0'] },
  'other etcd flags': { etcdFlags: ['--enable-pprof', '--metrics', 'extensive'] }
}

const REFUSED: Readonly<Record<string, readonly [Partial<DevFacts>, string]>> = {
  'the API on all interfaces': [{ listenHost: undefined }, '--listen is on all interfaces'],
  'the API on a routable address': [{ listenHost: '10.0.0.1' }, '--listen is on 10.0.0.1'],
  'a routable peer URL': [{ peerUrl: 'https://10.0.0.1:2380' }, '--peer-url'],
  'a peer URL with a name, for which etcd binds all interfaces': [{ peerUrl: 'https://localhost:2380' }, '--peer-url'],
  'a member that was moved off loopback': [{ memberPeerUrl: 'https://10.0.0.1:2380' }, 'member is at'],
  'one routable client URL': [
    { etcdFlags: ['--listen-client-urls', 'https://127.0.0.1:2379,https://0.0.0.0:2379'] },
    '--listen-client-urls'
  ],
  'routable metrics': [{ etcdFlags: ['-listen-metrics-urls=http://10.0.0.1:2381'] }, '--listen-metrics-urls'],
  'a malformed URL': [{ etcdFlags: ['--listen-peer-urls=:2380'] }, '--listen-peer-urls']
}

for (const [name, facts] of Object.entries(ALLOWED)) {
  t.test(`--dev allows ${name}`, async t => {
    t.equal(findExposedAddress({ ...DEFAULTS, ...facts }), undefined)
  })
}

for (const [name, [facts, description]] of Object.entries(REFUSED)) {
  t.test(`--dev refuses ${name}`, async t => {
    t.match(findExposedAddress({ ...DEFAULTS, ...facts }), description)
  })
}
