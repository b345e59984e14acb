import t from 'tap'
import type { NetworkInterfaceInfo } from 'node:os'
import { hostAddresses } from '../../../src/lib/net.ts'

function at (cidr: string): NetworkInterfaceInfo {
  const [address = ''] = cidr.split('/')
  const common = { address, cidr, netmask: '', mac: '', internal: address === '127.0.0.1' }
  return address.includes(':') ? { ...common, family: 'IPv6', scopeid: 0 } : { ...common, family: 'IPv4' }
}

t.test('others may reach this host at its lasting addresses, not at those of its containers', async t => {
  t.same(hostAddresses({
    'lo': [at('127.0.0.1/8')],
    'eth0': [at('10.0.0.100/32'), at('2001:db8::5/64'), at('fe80::1/64'), at('10.0.0.5/24')],
    'docker0': [at('172.17.0.1/16')],
    'br-0123456789ab': [at('172.18.0.1/16')]
  }), ['10.0.0.5', '2001:db8::5'])
  t.same(hostAddresses({ ens4: [at('10.128.0.2/32')], docker0: [at('172.17.0.1/16')] }), ['10.128.0.2'])
})
