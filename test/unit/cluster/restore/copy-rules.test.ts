import t from 'tap'
import {
  chooseCopySettings, decideCopy, listLineage, needsCaChoice, selectHistory, selectOwnClusters
} from '../../../../src/cluster/restore/copy-rules.ts'
import type { ClusterTraits } from '../../../../src/cluster/restore/copy-rules.ts'
import { replaced } from '../../member/notices.ts'
import { cluster, M1, M2, M3, M4, M5 } from './facts.ts'

type Case = [source: Partial<ClusterTraits>, own: Partial<ClusterTraits> | undefined, expected: string]

const BACKUP: ClusterTraits = { lineage: ['a'], members: [M1, M2], caCert: 'ca', externalUrl: undefined }
const STAGING: ClusterTraits = { lineage: ['s'], members: [M4, M5], caCert: 'other ca', externalUrl: undefined }
const SNAPSHOT = { lineage: [], caCert: undefined }
const SAME_PLACE = { members: [M1, M2, M3], caCert: 'ca' }

function testCases (title: string, isOutside: (url: string) => boolean, cases: Record<string, Case>): void {
  t.test(title, async t => {
    for (const [name, [source, own, expected]] of Object.entries(cases)) {
      const decision = decideCopy({ source: { ...BACKUP, ...source }, own: own && { ...STAGING, ...own }, isOutside })
      t.equal(decision.kind === 'copy' ? decision.reason : decision.kind, expected, name)
    }
  })
}

testCases('on a host, a restore makes a copy unless there is evidence that the clusters are related', () => false, {
  'an empty host': [{}, undefined, 'replace'],
  'the same cluster, with other members and another CA': [{}, { lineage: ['a'] }, 'replace'],
  'restored from it, twice': [{}, { lineage: ['c', 'b', 'a'] }, 'replace'],
  'a backup of a successor': [{ lineage: ['b', 's'] }, {}, 'replace'],
  'two restores of one cluster': [{ lineage: ['b', 'a'] }, { lineage: ['c', 'a'] }, 'replace'],
  'after `etcdutl snapshot restore`': [{}, SAME_PLACE, 'replace'],
  'nothing in common': [{}, {}, 'unrelated'],
  'only the CA': [{}, { caCert: 'ca' }, 'unrelated'],
  'refreshed from it before': [{}, { lineage: ['t', 's'], caCert: 'ca' }, 'unrelated'],
  'the CA, and a reused host': [{}, { caCert: 'ca', members: [M1, M4] }, 'unrelated'],
  'the same addresses in another network': [{}, { ...SAME_PLACE, caCert: 'other ca' }, 'unrelated'],
  'the same addresses and CA, but another external URL': [{ externalUrl: 'https://join' }, SAME_PLACE, 'unrelated'],
  'a plain snapshot of these members': [SNAPSHOT, { members: [M1, M2], externalUrl: 'https://join' }, 'replace'],
  'a plain snapshot with another member': [SNAPSHOT, { members: [M1] }, 'unrelated'],
  'a plain snapshot without members': [{ ...SNAPSHOT, members: [] }, {}, 'unrelated'],
  'a plain snapshot on an empty host': [SNAPSHOT, undefined, 'replace']
})

testCases('in a release, data from elsewhere makes a copy even on an empty pod', url => url !== M4 && url !== M5, {
  'another release, or hosts': [{}, undefined, 'other-release'],
  'a plain snapshot': [SNAPSHOT, undefined, 'other-release'],
  'in a pod with a member': [{}, { caCert: 'ca' }, 'other-release'],
  'this release': [{ members: [M4] }, undefined, 'replace'],
  'this release, with a member outside': [{ members: [M1, M4] }, undefined, 'replace'],
  'its own cluster, under a former domain': [{}, { lineage: ['a'] }, 'replace'],
  'a release of the same name in another Kubernetes cluster': [{ members: [M4, M5] }, {}, 'unrelated']
})

t.test('a copy gets the CAs of its original only by choice, or in a drill', async t => {
  const noChoice = { keepCa: false, pkiDir: undefined, isDrill: false }
  const cas = { ca: { cert: 'ca', key: 'key' }, clusterCa: undefined }
  const copy = { copyReason: 'unrelated', cas } as const
  t.ok(needsCaChoice(noChoice, copy, 'ca'), 'no choice')
  t.notOk(needsCaChoice({ ...noChoice, keepCa: true }, copy, 'ca'), '--keep-ca')
  t.notOk(needsCaChoice({ ...noChoice, pkiDir: '/pki' }, copy, 'ca'), '--pki-dir')
  t.notOk(needsCaChoice({ ...noChoice, isDrill: true }, copy, 'ca'), 'a drill')
  t.notOk(needsCaChoice(noChoice, copy, 'other ca'), 'it gets another CA')
  t.notOk(needsCaChoice(noChoice, { ...copy, cas: { ...cas, ca: undefined } }, 'ca'), 'the source has no CA')
  t.notOk(needsCaChoice(noChoice, { cas }, 'ca'), 'it is no copy')
})

t.test('a lineage has both ends of every notice', async t => {
  t.same(listLineage('c', [replaced('a', 'b', 1)]), ['c', 'a', 'b'])
  t.same(listLineage(undefined, []), [])
})

t.test('the history has the latest notice against each of the most recent clusters', async t => {
  const [early, late, other] = [replaced('a', 'b', 1), replaced('a', 'c', 3), replaced('b', 'c', 2)]
  t.same(selectHistory([early, late, other]), [late, other])
  const nightly = Array.from({ length: 100 }, (_, night) => replaced(String(night), String(night + 1), night))
  t.same(selectHistory(nightly), nightly.slice(-32).reverse())
})

t.test('a copy has the addresses of the cluster that it replaces, and the other settings of its original', async t => {
  const original = { 'external-url': 'https://a', 'etcd-san': 'a', 'peer-cidr': '10.0.0.0/8', 'max-members': '3' }
  t.strictSame(chooseCopySettings(original, {}), { 'max-members': '3' })
  t.strictSame(chooseCopySettings(original, { 'etcd-san': 's', 'max-members': '5' }),
    { 'max-members': '3', 'etcd-san': 's' })
})

t.test('a copy supersedes no cluster that the survey has merely come across', async t => {
  const own = [
    cluster({ clusterId: 'c' }),
    cluster({ clusterId: 'b', notice: replaced('b', 'c', 2) }),
    cluster({ notice: replaced('a', 'b', 1) })
  ]
  t.same(selectOwnClusters([...own, cluster({ clusterId: 'd' })], ['a', undefined]), own)
})
