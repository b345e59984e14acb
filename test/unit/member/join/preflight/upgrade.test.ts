import t from 'tap'
import { parseFlags } from '../../../../../src/etcd/flags.ts'
import { isLaterMinorVersion, parseVersion } from '../../../../../src/etcd/version.ts'
import { findUpgradeBlocker } from '../../../../../src/member/join/preflight/upgrade.ts'
import type { UpgradeFacts } from '../../../../../src/member/join/preflight/upgrade.ts'

function running (...versions: string[]): Pick<UpgradeFacts, 'members'> {
  return { members: versions.map((version, index) => ({ host: `m${index + 1}`, version: parseVersion(version) })) }
}

const ALLOWED: UpgradeFacts = {
  dataVersion: '3.5',
  minorVersion: '3.6',
  ...running('3.5.26'),
  flags: new Map(),
  learnerCount: 0,
  isV2Enabled: false,
  hasV2Data: false
}
const TO_3_5 = { dataVersion: '3.4', minorVersion: '3.5' }

t.test('an upgrade is blocked if etcd\'s guide forbids it, and fatal only if etcd would exit or do harm', async t => {
  const cases: Record<string, [Partial<UpgradeFacts>, message?: RegExp, isFatal?: true]> = {
    'all have the patch release': [running('3.5.26', '3.5.33', '3.5.30')],
    'one is already upgraded': [running('3.5.30', '3.6.17', '3.5.30')],
    'another member lacks it': [running('3.5.30', '3.5.9', '3.5.30'), /^m2 runs 3\.5\.9\. .* 3\.5\.26/],
    'a member is silent': [running('3.5.26', 'silent'), /version of m2/],
    'any patch release would do': [{ ...TO_3_5, ...running('3.4.23', 'silent') }],
    'the next minor version': [{ dataVersion: '3.6', minorVersion: '3.7', ...running('3.6.10') }, /3\.6\.11/],
    'a minor version is skipped': [{ minorVersion: '3.7' }, /one minor version/, true],
    'it is skipped with a higher limit of learners':
      [{ minorVersion: '3.7', learnerCount: 2, flags: parseFlags(['--max-learners=9']) }, /one minor version/, true],
    '3.5 is skipped, and the v2 API is enabled': [{ dataVersion: '3.4', isV2Enabled: true }, /one minor version/, true],
    'one learner is stored': [{ learnerCount: 1 }],
    'two learners are stored': [{ learnerCount: 2, ...running('3.5.16') }, /too many learner.*3\.5\.26/, true],
    'the flags allow two': [{ learnerCount: 2, flags: parseFlags(['--max-learners=9']) }],
    '3.5 does not count them': [{ ...TO_3_5, learnerCount: 2 }],
    'the v2 store has data': [{ hasV2Data: true, ...running('3.5.16') }, /v2 store has data/, true],
    'etcd is told to skip its check':
      [{ hasV2Data: true, flags: parseFlags(['--v2-deprecation=write-only-skip-check']) }, /v2 store has data/],
    'the v2 API is enabled': [{ isV2Enabled: true, hasV2Data: undefined }, /--enable-v2/],
    'the v2 store could not be checked': [{ hasV2Data: undefined }],
    '3.5 still has a v2 store': [{ ...TO_3_5, ...running('3.4.23'), isV2Enabled: true }]
  }
  for (const [name, [facts, message, isFatal = false]] of Object.entries(cases)) {
    const blocker = findUpgradeBlocker({ ...ALLOWED, ...facts })
    if (message === undefined) t.equal(blocker, undefined, name)
    else t.match(blocker, { message, isFatal }, name)
  }
})

t.test('only a later minor version is an upgrade', async t => {
  const versions = ['3.4.23', '3.5.30', '3.6.0-rc.1', '3.10.0']
  t.same(versions.map(text => isLaterMinorVersion(parseVersion(text)!, '3.5')), [false, false, true, true])
})
