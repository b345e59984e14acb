import t from 'tap'
import type { ClusterView, ReplicaInfo } from '../../../../src/admission/rules/types.ts'
import type { Responder } from '../../../../src/api/client/identify.ts'
import type { ProtectionReason, ProtectionStatus } from '../../../../src/api/schemas/schemas.ts'
import { assessLocalController, diagnoseProtection, formatProtection } from '../../../../src/server/k0s/protection.ts'
import type { LocalFacts } from '../../../../src/server/k0s/protection.ts'
import { surveyMembers } from '../../../../src/server/k0s/survey.ts'
import { dead, fakeMemberId, learner, restarting, view, voter } from '../../../support/views.ts'

const ENABLED = ['k0s', 'controller']
const DISABLED = [...ENABLED, '--disable-components=helm,control-api']
const config = {
  dataDir: '/k0s', apiPort: 9443, address: '10.0.0.1', bindAddress: undefined, externalAddress: undefined,
  etcd: undefined, statusSocket: undefined, clientCaFile: '', sans: []
}
const local = voter('a', { peerUrls: ['https://127.0.0.1:2380'] })
const members = [local, voter('b'), voter('c')]

function registration (node: string, protection: string): ReplicaInfo {
  return { id: node, address: '', version: '', caFingerprint: '', memberId: fakeMemberId(node), protection }
}

async function survey (cluster: ClusterView, ...responders: Responder[]): Promise<ProtectionStatus> {
  return surveyMembers(cluster, 'Verified', async () => responders)
}

function guarded (command: readonly string[]): LocalFacts['unit'] {
  return { command, isGuarded: true }
}

t.test('a controller is verified only if k0s, its unit, its cluster and the listen address all agree', async t => {
  const healthy: LocalFacts = {
    config,
    runningCommand: DISABLED,
    unit: guarded(DISABLED),
    loadedUnit: guarded(DISABLED),
    nextStart: 'same-data',
    isVoterRecorded: true,
    identity: 'confirmed',
    ca: 'confirmed',
    isBuiltInApiServing: false,
    isServerRunning: true
  }
  const cases: Array<[Partial<LocalFacts>, ProtectionReason]> = [
    [{}, 'Verified'],
    [{ unit: undefined }, 'GuardMissing'],
    [{ unit: { command: DISABLED, isGuarded: false } }, 'GuardMissing'],
    [{ unit: guarded(['/opt/start-k0s']) }, 'GuardMissing'],
    [{ loadedUnit: guarded(ENABLED) }, 'UnitFlagMissing'],
    [{ loadedUnit: { command: DISABLED, isGuarded: false } }, 'GuardMissing'],
    [{ loadedUnit: undefined }, 'ConfigUnknown'],
    [{ nextStart: 'unknown' }, 'ConfigUnknown'],
    [{ nextStart: 'forces-new-cluster' }, 'NewClusterForced'],
    [{ isVoterRecorded: false }, 'VoterUnrecorded'],
    [{ isVoterRecorded: false, identity: 'new' }, 'VoterUnrecorded'],
    [{ ca: 'mismatch' }, 'CaMismatch'],
    [{ ca: 'unknown' }, 'ClusterUnconfirmed'],
    [{ unit: guarded(ENABLED) }, 'UnitFlagMissing'],
    [{ identity: 'rebootstrapped', unit: undefined, isBuiltInApiServing: true }, 'Rebootstrapped'],
    [{ identity: 'unknown' }, 'ClusterUnconfirmed'],
    [{ identity: 'new' }, 'ClusterUnconfirmed'],
    [{ runningCommand: ENABLED }, 'BuiltInApiEnabled'],
    [{ runningCommand: undefined }, 'K0sStatusUnknown'],
    [{ isServerRunning: false }, 'ServerDown'],
    [{ isServerRunning: false, isBuiltInApiServing: true }, 'BuiltInApiServing'],
    [{ config: { ...config, address: '10.0.0.2' } }, 'ListenMismatch'],
    [{ config: { ...config, apiPort: 9444, externalAddress: 'lb' } }, 'ListenMismatch']
  ]
  const attachment = { ...config, listen: { host: '10.0.0.1', port: 9443 }, kubeconfig: '', recordDir: '' }
  for (const [facts, reason] of cases) t.equal(assessLocalController(attachment, { ...healthy, ...facts }), reason)
})

t.test('controllers that run the built-in API share one error, and learners are not counted', async t => {
  const cluster = view([...members, learner('d')])
  const protection = await survey(cluster, 'k0s')
  t.equal(formatProtection(protection), 'Protected: 1 of 3 controllers')
  t.match(diagnoseProtection(protection, cluster), { length: 1, 0: { severity: 'error', message: /on b, c\./ } })
})

t.test('an unresponsive controller is unverified, with an error only if its member is alive', async t => {
  const cluster = view([local, voter('b'), dead(voter('c'))], { replicas: [registration('c', 'Verified')] })
  const protection = await survey(cluster)
  t.equal(formatProtection(protection), 'Protected: 1 of 3 controllers (2 unverified)')
  t.match(diagnoseProtection(protection, cluster), { length: 1, 0: { severity: 'error', message: /on b\./ } })
})

t.test('a controller that is restarting in its turn has no finding', async t => {
  const cluster = view([local, voter('b')], restarting(voter('b')))
  t.same(diagnoseProtection(await survey(cluster), cluster), [])
})

t.test("uses another server's most urgent report, unless it is stale or unknown", async t => {
  const replicas = [registration('b', 'Verified'), registration('b', 'UnitFlagMissing'), registration('c', 'Future')]
  const listReasons = async (stale: boolean): Promise<string[]> =>
    (await survey(view(members, { replicas, stale }), 'lockkeeper')).controllers.map(({ reason }) => reason)
  t.same(await listReasons(false), ['Verified', 'UnitFlagMissing', 'K0sStatusUnknown'])
  t.same(await listReasons(true), ['Verified', 'K0sStatusUnknown', 'K0sStatusUnknown'])
})
