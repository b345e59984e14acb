import t from 'tap'
import { parseTcpTable } from '../../../src/lib/tcp-table.ts'

function row (remote: string, state = '01', retransmits = '00000000', probes = 0): string {
  return `   1: 0B00630A:094C ${remote}:9C40 ${state} 00000000:00000000 02:000001F4 ${retransmits}   999 ${probes} 1 2`
}

t.test('parses IPv4, IPv6 and IPv4-mapped addresses', async t => {
  const addresses = ['0C00630A', 'B80D0120000000000000000002000000', '0000000000000000FFFF00000C00630A']
  const expected = ['10.99.0.12', '2001:db8::2', '10.99.0.12']
  t.same(parseTcpTable(['  sl  local_address rem_address   st', ...addresses.map(hex => row(hex)), ''].join('\n')),
    expected.map(remoteAddress => ({ localPort: 2380, remoteAddress, remotePort: 40_000 })))
})

t.test('skips connections that are not established, or whose packets are lost', async t => {
  const rows = [row('0C00630A', '02'), row('0C00630A', '01', '0000000A'), row('0C00630A', '01', '00000000', 4)]
  t.same(parseTcpTable(rows.join('\n')), [])
})
