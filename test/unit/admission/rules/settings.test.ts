import t from 'tap'
import { decideSettings, selectCopy } from '../../../../src/admission/rules/settings.ts'
import type { SettingsRecord } from '../../../../src/admission/rules/settings.ts'
import type { SettingsDecision, SettingsVersion } from '../../../../src/admission/rules/types.ts'

const OLD = { settings: { 'max-members': '3' }, revision: 10 }
const NEW = { settings: { 'max-members': '5' }, revision: 20 }
const DEFAULTS = { settings: {}, revision: 30 }
const FROM_JOIN = { ...NEW, revision: 0 }

const original = (version: SettingsVersion): SettingsRecord => ({ ...version, isRepaired: false })
const repaired = (version: SettingsVersion): SettingsRecord => ({ ...version, isRepaired: true })
const stored = (version: SettingsVersion): SettingsDecision => ({ kind: 'stored', version })
const lost = (version: SettingsVersion): SettingsDecision => ({ kind: 'lost', version })

const CASES: ReadonlyArray<[string, SettingsRecord | undefined, SettingsVersion | undefined, SettingsDecision]> = [
  ['no record and no copy', undefined, undefined, { kind: 'unset' }],
  ['a new member of a cluster without settings', undefined, { settings: {}, revision: 0 }, { kind: 'unset' }],
  ['a deleted record', undefined, NEW, lost(NEW)],
  ['a deleted record, on a member that has just joined', undefined, FROM_JOIN, lost(FROM_JOIN)],
  ['a deleted record that had only defaults', undefined, DEFAULTS, lost(DEFAULTS)],
  ['a record and no copy', original(NEW), undefined, stored(NEW)],
  ['a changed record', original(NEW), OLD, stored(NEW)],
  ['the last setting was unset', original(DEFAULTS), NEW, stored(DEFAULTS)],
  ['etcd was restored to an earlier revision', original(OLD), NEW, stored(OLD)],
  ['a repair from an older copy', repaired(OLD), NEW, lost(NEW)],
  ['a repair from before the last setting was unset', repaired(NEW), DEFAULTS, lost(DEFAULTS)],
  ['a repair from the same copy', repaired(NEW), NEW, stored(NEW)],
  ['a repair from a newer copy', repaired(NEW), OLD, stored(NEW)],
  ['a repair and no copy', repaired(OLD), undefined, stored(OLD)]
]

t.test('chooses between the record in etcd and the local copy', async t => {
  for (const [name, record, copy, expected] of CASES) t.strictSame(decideSettings(record, copy), expected, name)
})

t.test('selects the newest copy from the same cluster', async t => {
  const saved = [{ ...OLD, clusterId: 'a' }, { ...NEW, clusterId: 'a' }, { ...DEFAULTS, clusterId: 'b' }]
  t.strictSame(selectCopy(saved, 'a'), NEW)
  t.equal(selectCopy(saved, 'c'), undefined)
})
