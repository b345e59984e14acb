import t from 'tap'
import { decideBinding } from '../../../src/server/binding-rules.ts'
import type { BindingFacts } from '../../../src/server/binding-rules.ts'

const NEW_CLUSTER: BindingFacts =
  { uid: 'missing', hasFormerMajority: false, isRestored: false, hasMovedWithCa: false, unconfirmedEndpoints: [] }
const SILENT = { unconfirmedEndpoints: ['https://10.0.0.2:2379'] }

const CASES: ReadonlyArray<readonly [string, Partial<BindingFacts>, expected: string]> = [
  ['a restore of one member', { ...SILENT, uid: 'same' }, 'keep'],
  ['a restore of a snapshot that is older than the UID', { ...SILENT, isRestored: true }, 'keep'],
  ['a restore on new hosts', { uid: 'same', hasMovedWithCa: true }, 'keep'],
  ['a client has deleted the UID', { ...SILENT, hasFormerMajority: true }, 'keep'],
  ['a cluster that was re-created at all endpoints', {}, 'rebind'],
  ['a reinstalled host, while the others are silent', SILENT, 'former-endpoints'],
  ['a reinstalled host with its own server', { ...SILENT, uid: 'other' }, 'former-endpoints'],
  ['a restore after an empty replacement', { ...SILENT, uid: 'other', isRestored: true }, 'rebind'],
  ['edited endpoints with the former CA', { hasMovedWithCa: true }, 'former-ca'],
  ['the same, with equal member IDs', { hasMovedWithCa: true, hasFormerMajority: true }, 'former-ca']
]

t.test('a server follows its cluster through a restore, and takes no other for it', async t => {
  for (const [name, facts, expected] of CASES) {
    const decision = decideBinding({ ...NEW_CLUSTER, ...facts })
    t.equal(decision.kind === 'refuse' ? decision.reason : decision.kind, expected, name)
  }
})
