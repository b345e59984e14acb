import t from 'tap'
import type { NetworkInterfaceInfo } from 'node:os'
import { hostAddresses, isLoopback } from '../../../src/lib/net.ts'

function address (cidr: string): NetworkInterfaceInfo {
  const [ip = ''] = cidr.split('/')
  const common = { address: ip, cidr, netmask: '', mac: '', internal: ip === '127.0.0.1' }
  return ip.includes(':') ? { ...common, family: 'IPv6', scopeid: 0 } : { ...common, family: 'IPv4' }
}

t.test('lists stable addresses, skipping virtual IPs and container bridges', async t => {
  t.same(hostAddresses({
    'lo': [address('127.0.0.1/8')],
    'eth0': [address('10.0.0.100/32'), address('2001:db8::5/64'), address('fe80::1/64'), address('10.0.0.5/24')],
    'docker0': [address('172.17.0.1/16')],
    'br-0123456789ab': [address('172.18.0.1/16')]
  }), ['10.0.0.5', '2001:db8::5'])
  t.same(hostAddresses({ ens4: [address('10.128.0.2/32')], docker0: [address('172.17.0.1/16')] }), ['10.128.0.2'])
})

t.test('skips temporary, deprecated and link-local addresses', async t => {
  const eth0 = ['169.254.20.10/16', '2001:db8::a/64', '2001:db8::b/64', '2001:db8::c/64'].map(address)
  const table = [['a', '01'], ['b', '20'], ['c', '80']]
    .map(([id = '', flags = '']) => `20010db8${id.padStart(24, '0')} 02 40 00 ${flags}     eth0\n`).join('')
  t.same(hostAddresses({ eth0 }, table), ['2001:db8::c'])
})

t.test('recognizes loopback addresses and names, but not a name that resembles an address', async t => {
  const loopback = ['127.0.0.1', '127.255.0.9', '[::1]', '::ffff:127.0.0.1', 'localhost.', 'a.localhost']
  const others = ['128.0.0.1', '12.7.0.1', '10.127.0.1', '127.example.com', '::2']
  t.same([...loopback, ...others].filter(isLoopback), loopback)
})
