import t from 'tap'
import { decidePlacement, PURGE_SAFE_DIR } from '../../../../src/platforms/systemd/package-rules.ts'
import type { PlacementFacts } from '../../../../src/platforms/systemd/package-rules.ts'

t.test('a member without --data-dir goes where a purge does not reach, or is refused', async t => {
  const exposed: PlacementFacts = { exposure: { mountPoints: [] }, content: 'nothing', hasMemberInSafeDir: false }
  const mounted = { exposure: { mountPoints: ['/var/lib/etcd'] } }
  const cases: Record<string, [Partial<PlacementFacts>, string | RegExp]> = {
    'no package': [{ exposure: undefined }, '/var/lib/etcd'],
    'a new member': [{}, PURGE_SAFE_DIR],
    'a purge has deleted the link': [{ exposure: undefined, hasMemberInSafeDir: true }, PURGE_SAFE_DIR],
    'an existing member': [{ content: 'own-member', hasMemberInSafeDir: true }, '/var/lib/etcd'],
    'an existing member on its own disk': [{ ...mounted, content: 'own-member' }, '/var/lib/etcd'],
    'an adoption': [{ content: 'other-files' }, /`mv -T \/var\/lib\/etcd /],
    'an adoption without the package': [{ exposure: undefined, content: 'other-files' }, '/var/lib/etcd'],
    'an empty disk': [mounted, /mount that disk at \/var\/lib\/lockkeeper-member /],
    'a disk for etcd only': [
      { exposure: { mountPoints: ['/var/lib/etcd/etcd'] }, content: 'other-files' }, /at \S+lockkeeper-member\/etcd /
    ]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    const placement = decidePlacement({ ...exposed, ...facts })
    if (typeof expected === 'string') t.same(placement, { kind: 'use', dataDir: expected }, name)
    else t.match(placement, { kind: 'refuse', problem: expected }, name)
  }
})
