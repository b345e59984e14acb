import t from 'tap'
import { chooseSettings, describeRestore, listTargets } from '../../../../src/cluster/restore/choices.ts'
import type { RestoreChoices } from '../../../../src/cluster/restore/choices.ts'
import type { RestoreFacts } from '../../../../src/cluster/restore/rules.ts'
import { replaced } from '../../member/notices.ts'
import { CA, cluster, FACTS, M1, M2, M3, responding } from './facts.ts'

const ETCD_SETTINGS = { 'quota-backend-bytes': '10000000' }
const SETTINGS = { ...ETCD_SETTINGS, 'external-url': 'https://join', 'max-members': '1' }
const NO_VIEWERS = { keptIds: [], deletedIds: [] }
const replacedUnderNewCa =
  [cluster({ notice: { ...replaced('a', 'b', 1), hasNewCa: true } }), cluster({ clusterId: 'b' })]
const withoutKey = [cluster({ ca: { ...CA, key: undefined } })]

t.test('only a cluster whose CA key is available is a target', async t => {
  t.strictSame(listTargets(FACTS), [{ clusterId: 'a', ca: CA, peerUrls: [M1, M2, M3], servers: [] }])
  t.strictSame(listTargets({ ...FACTS, clusters: withoutKey }), [])
})

t.test('a notice is not sent to a server URL that a client has planted', async t => {
  const [planted, balancer] = ['https://planted:8443', 'https://balancer:443']
  const clusters = [cluster({ servers: [planted, balancer], running: [responding(balancer)] })]
  t.same(listTargets({ ...FACTS, clusters })[0]?.servers, [balancer, 'https://m1:8443', 'https://m1:443'])
})

t.test('a notice is not sent to a peer URL that only a locked-out host lists', async t => {
  t.same(listTargets({ ...FACTS, clusters: [cluster({ running: [responding(M3)] })] }, [M2])[0]?.peerUrls, [M2, M3])
})

t.test('the restored cluster keeps the settings that are safe to keep', async t => {
  const choose = (choices: object, databaseBytes = 1_000): unknown =>
    chooseSettings({ settings: SETTINGS, databaseBytes }, {}, { hasNewCa: false, isDrill: false, ...choices })
  t.same(choose({}), SETTINGS)
  t.same(choose({ hasNewCa: true }), ETCD_SETTINGS, 'a locked-out host may have planted the others')
  t.same(choose({ isDrill: true }), { ...ETCD_SETTINGS, 'max-members': '1' })
  t.same(choose({}, 9_000_000), SETTINGS)
  t.match(choose({}, 10_000_000), { 'quota-backend-bytes': '20000000' }, 'a full database gets room')
})

t.test('the plan states each consequence only where it applies', async t => {
  const described = { description: '', dataLoss: '', settings: SETTINGS }
  const member = { node: 'm1', peerUrl: M1, destination: '', settings: SETTINGS, ownSettings: {} }
  const tokens = { keptTokenIds: [], joinTokenIds: undefined, viewerTokens: NO_VIEWERS, rotationFacts: undefined }
  const describe = (facts: Partial<RestoreFacts>, choices: Partial<RestoreChoices>): string => describeRestore(
    { ...FACTS, ...facts, source: { ...FACTS.source, ...facts.source, ...described } },
    { ...member, ...tokens, caChange: 'none', isDrill: false, isForced: false, stopsServing: () => false, ...choices }
  ).join('\n')
  const cases: Record<string, [Partial<RestoreFacts>, Partial<RestoreChoices>, RegExp]> = {
    'a comparison that must wait': [{ clusters: [cluster({ running: [responding(M2)] })] }, {}, /revision 1,.*m2/],
    'a WAL that cannot be compared':
      [{ clusters: [cluster({ running: [responding(M1), responding(M2)] })] }, {}, /WAL on m2 may have later writes/],
    '--force, or a pod': [{}, { stopsServing: () => true }, /even if it is serving/],
    'a drill': [{}, { isDrill: true }, /Do not fence/],
    'no CA key': [{ clusters: withoutKey }, {}, /cannot be fenced/],
    'a successor with other CAs': [{ clusters: replacedUnderNewCa }, {}, /Cluster b cannot be fenced/],
    'a backup': [{ source: { ...FACTS.source, format: 'archive' } }, {}, /restored before/],
    'a member list': [{ source: { ...FACTS.source, format: 'archive', memberListAge: '3h' } }, {}, /list is 3h old/],
    'a plain snapshot': [{ source: { ...FACTS.source, clusterId: undefined } }, {}, /will not be fenced/],
    'a copy': [{ source: { ...FACTS.source, copyReason: 'unrelated' } }, { caChange: 'replaced' }, /result is a copy/],
    'a copy with the same CAs': [{ source: { ...FACTS.source, copyReason: 'unrelated' } }, {}, /other's clients/],
    '--keep-token': [{}, { keptTokenIds: ['abc123'], joinTokenIds: ['abc123'] }, /Keep these tokens.*: abc123\./],
    'a token that staging checks': [{}, { keptTokenIds: ['abc123'] }, /lack a token to keep/],
    'tokens that are deleted':
      [{}, { keptTokenIds: ['abc123'], joinTokenIds: ['abc123', 'def456'] }, /no longer join with def456\./],
    'viewer tokens that are deleted':
      [{}, { viewerTokens: { ...NO_VIEWERS, deletedIds: ['abc123'] } }, /Delete the viewer.*abc123.*Prometheus/],
    '--new-ca': [{}, { caChange: 'replaced' }, /new certificates/],
    'a rotation': [{}, { caChange: 'rotated' }, /only the new CAs/],
    'its clients': [{}, { rotationFacts: { unrotatedClients: ['app'], unfenceableIds: [] } }, /lose access.*: app\./],
    'a rotation that only others have started':
      [{}, { rotationFacts: { unrotatedClients: undefined, unfenceableIds: ['2'] } }, /members 2 .*cannot be fenced/],
    'discarded settings': [{}, { settings: ETCD_SETTINGS }, /Discard.*external-url=.* max-members=1/],
    'a value that a shell would run':
      [{}, { ownSettings: { 'external-url': 'https://a/$(id)' } }, /external-url='https:\/\/a\/\$\(id\)'/],
    'a setting that only this node has': [{}, { ownSettings: { 'etcd-san': 'a' } }, /etcd-san=a\n.*settings set/]
  }
  for (const [name, [facts, choices, expected]] of Object.entries(cases)) {
    t.match(describe(facts, choices), expected, name)
    t.notMatch(describe({}, {}), expected, `only for ${name}`)
  }
})

t.test('the plan names local data that a backup would replace', async t => {
  const describe = (diskRevision: bigint, clusterId: string): string => describeRestore({
    ...FACTS,
    diskRevision,
    source: { ...FACTS.source, description: '', dataLoss: '', settings: {}, revision: 10n, clusterId }
  }, {
    node: 'm1', peerUrl: M1, destination: '', settings: {}, ownSettings: {}, keptTokenIds: [], joinTokenIds: undefined,
    rotationFacts: undefined, caChange: 'none', isDrill: false, isForced: false, stopsServing: () => false,
    viewerTokens: NO_VIEWERS
  }).join('\n')
  const ownId = String(FACTS.local?.clusterId)
  t.match(describe(11n, ownId), 'own data is newer')
  t.notMatch(describe(10n, ownId), 'own data')
  t.match(describe(1n, 'restored'), `own data is from cluster ${ownId}`, 'a restore has raised the backup\'s revision')
})
