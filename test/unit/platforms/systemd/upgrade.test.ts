import t from 'tap'
import { parseVersion } from '../../../../src/etcd/version.ts'
import { findUpgradeBlocker } from '../../../../src/platforms/systemd/preflight/upgrade.ts'
import type { UpgradeFacts } from '../../../../src/platforms/systemd/preflight/upgrade.ts'

function running (...versions: string[]): Pick<UpgradeFacts, 'members'> {
  return { members: versions.map((version, index) => ({ host: `m${index + 1}`, version: parseVersion(version)! })) }
}

t.test('an upgrade is refused if etcd\'s guide forbids it, or a member\'s version is unknown', async t => {
  const allowed: UpgradeFacts = {
    minorVersion: '3.6', ...running('3.5.26'), silentHosts: [], isV2Enabled: false, hasV2Data: false
  }
  const cases: Record<string, [Partial<UpgradeFacts>, RegExp | undefined]> = {
    'all have the patch release': [running('3.5.26', '3.5.33', '3.5.30'), undefined],
    'one is already upgraded': [running('3.5.30', '3.6.17', '3.5.30'), undefined],
    'another member lacks it': [running('3.5.30', '3.5.9', '3.5.30'), /^m2 runs 3\.5\.9\. .* 3\.5\.26/],
    'a member is silent': [{ silentHosts: ['m2'] }, /version of m2/],
    'any patch release would do': [{ minorVersion: '3.5', ...running('3.4.23'), silentHosts: ['m2'] }, undefined],
    'the next minor version': [{ minorVersion: '3.7', ...running('3.6.10') }, /3\.6\.11/],
    'the v2 store has data': [{ hasV2Data: true }, /v2 store has data/],
    'the v2 API is enabled': [{ isV2Enabled: true, hasV2Data: undefined }, /--enable-v2/],
    'the v2 store could not be checked': [{ hasV2Data: undefined }, undefined],
    '3.5 still has a v2 store': [{ minorVersion: '3.5', ...running('3.4.23'), isV2Enabled: true }, undefined]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    const blocker = findUpgradeBlocker({ ...allowed, ...facts })
    if (expected === undefined) t.equal(blocker, undefined, name)
    else t.match(blocker, expected, name)
  }
})
