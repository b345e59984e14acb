import t from 'tap'
import { decideAddress } from '../../../../src/cluster/restore/address.ts'
import type { RestoreAddressDecision, RestoreAddressFacts } from '../../../../src/cluster/restore/address.ts'
import { M1, M2 } from './facts.ts'

t.test('only an option gives the restored member another address than its predecessor had', async t => {
  const address = { peerUrl: M1, isBehindNat: undefined }
  const [present, missing] = [{ address, isLocal: true }, { address, isLocal: false }]
  const behindNat = { address: { peerUrl: M1, isBehindNat: true }, isLocal: true }
  const cases: Record<string, [Partial<RestoreAddressFacts>, RestoreAddressDecision]> = {
    'a new host': [{}, { kind: 'use-default' }],
    'a new host, with an option': [{ option: M2 }, { kind: 'use-option', peerUrl: M2 }],
    'a former node': [{ previous: present }, { kind: 'keep', address }],
    'behind NAT': [{ previous: behindNat, option: M1 }, { kind: 'keep', address: behindNat.address }],
    'its address is missing': [{ previous: missing }, { kind: 'refuse', peerUrl: M1 }],
    'its config file repeats that address': [{ previous: missing, option: M1 }, { kind: 'refuse', peerUrl: M1 }],
    'in another spelling': [{ previous: missing, option: 'https://M1:2380' }, { kind: 'refuse', peerUrl: M1 }],
    'the operator gives a new one': [{ previous: missing, option: M2 }, { kind: 'use-option', peerUrl: M2 }],
    'although the old one works': [{ previous: present, option: M2 }, { kind: 'use-option', peerUrl: M2 }]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(decideAddress({ option: undefined, previous: undefined, ...facts }), expected, name)
  }
})
