import type { NetworkInterfaceInfo } from 'node:os'
import t from 'tap'
import { listInterfaceAddresses } from '../../../src/lib/net.ts'
import type { InterfaceAddress } from '../../../src/lib/net.ts'
import { selectOwnAddresses, selectRoutedAddresses } from '../../../src/lib/own-addresses.ts'

const OWN = '10.0.0.5/24'
const VIRTUAL = '10.0.0.50/24'

function toInfo (cidr: string): NetworkInterfaceInfo {
  const common = { address: cidr.replace(/\/.*/, ''), cidr, netmask: '', mac: '', internal: false }
  return cidr.includes(':') ? { ...common, family: 'IPv6', scopeid: 0 } : { ...common, family: 'IPv4' }
}

function toAddresses (devices: Record<string, string[]>): InterfaceAddress[] {
  const interfaces = Object.fromEntries(Object.entries(devices).map(([device, list]) => [device, list.map(toInfo)]))
  return listInterfaceAddresses(interfaces, '')
}

t.test('an address that may be virtual is not this host\'s own', async t => {
  const cases: Record<string, [Record<string, string[]>, shared: string[], expected: string]> = {
    'that of the external URL': [{ eth0: [OWN, VIRTUAL] }, ['10.0.0.50'], '10.0.0.5'],
    'one of another service': [{ eth0: [OWN, VIRTUAL] }, [], '10.0.0.5'],
    'one with a label': [{ 'eth0': [OWN], 'eth0:1': [VIRTUAL] }, [], '10.0.0.5'],
    'one with a virtual MAC address': [{ 'eth0': [OWN], 'vrrp.51': [VIRTUAL] }, [], '10.0.0.5'],
    'one in another subnet': [{ eth0: ['192.0.2.1/24', OWN] }, ['192.0.2.1'], '10.0.0.5'],
    'IPv6 lists the latest first': [{ eth0: ['fd00::50/64', 'fd00::5/64'] }, ['fd00::50'], 'fd00::5'],
    'all are /32': [{ eth0: ['10.0.0.50/32', '10.0.0.5/32'] }, ['10.0.0.50'], '10.0.0.5'],
    'all of IPv4 are /32': [{ eth0: ['10.0.0.5/32', 'fd00::5/64'] }, [], '10.0.0.5 fd00::5'],
    'the external URL has the fixed address': [{ eth0: [OWN, 'fd00::5/64'] }, ['10.0.0.5'], '10.0.0.5 fd00::5'],
    'it does not change the order': [{ eth0: ['10.1.0.5/24'], eth1: [OWN] }, ['10.0.0.5'], '10.1.0.5 10.0.0.5'],
    'it has the only address with a subnet': [{ eth0: ['10.0.0.5/32', VIRTUAL] }, ['10.0.0.50'], 'ambiguous'],
    'likewise, on another interface': [{ eth0: ['10.0.0.5/32'], vip0: [VIRTUAL] }, ['10.0.0.50'], 'ambiguous'],
    'it has the primary address, and there is a secondary': [{ eth0: [VIRTUAL, OWN] }, ['10.0.0.50'], 'ambiguous']
  }
  for (const [name, [devices, shared, expected]] of Object.entries(cases)) {
    const { kind, addresses } = selectOwnAddresses(toAddresses(devices), shared)
    t.equal(kind === 'known' ? addresses.join(' ') : kind, expected, name)
  }
})

t.test('a joiner prefers the network that leads to the server', async t => {
  const eth0 = [OWN, VIRTUAL, '10.0.1.100/32', 'fd00::5/64', 'fd00::6/128']
  const all = toAddresses({ eth0, wg0: ['100.64.0.2/32'] })
  const cases: Record<string, [source: string, server: string, shared: string[], expected: string]> = {
    'a private network of /32 addresses': ['100.64.0.2', '100.64.0.1', [], '100.64.0.2'],
    'unless the source is the server\'s address': ['100.64.0.2', '100.64.0.2', [], '10.0.0.5'],
    'or that of the external URL': ['100.64.0.2', '100.64.0.1', ['100.64.0.2'], '10.0.0.5'],
    'or a secondary address': ['10.0.0.50', '10.0.0.1', [], '10.0.0.5'],
    'or a /32 beside the interface\'s own address': ['10.0.1.100', '10.0.0.1', [], '10.0.0.5'],
    'or an IPv6 address without a subnet': ['fd00::6', 'fd00::1', [], '10.0.0.5']
  }
  for (const [name, [sourceAddress, serverAddress, shared, expected]] of Object.entries(cases)) {
    t.equal(selectRoutedAddresses(all, shared, { sourceAddress, serverAddress }).addresses[0], expected, name)
  }
})
