import fc from 'fast-check'
import t from 'tap'
import { decideBootstrap, parseClaim } from '../../../../src/member/kubernetes/claim.ts'
import type { BootstrapFacts, OpenClaim } from '../../../../src/member/kubernetes/claim.ts'
import { isSurplus, listServiceNames } from '../../../../src/member/kubernetes/pod.ts'
import type { Pod } from '../../../../src/member/kubernetes/pod.ts'

const PODS = ['etcd-0', 'etcd-1', 'etcd-2']
const UNANIMOUS: OpenClaim = { founder: 'etcd-1', volumeId: 'b', emptyPods: PODS }

function pod (name: string): Pod {
  const peerDomain = 'etcd-peers.db.svc.cluster.local'
  return { name, uid: '', namespace: 'db', statefulSet: 'etcd', peerDomain, passwordFile: undefined }
}

function decide (name: string, facts: Partial<BootstrapFacts>): ReturnType<typeof decideBootstrap> {
  const defaults = { claim: undefined, volumeId: 'b', replicas: 3, isAllowed: true, trace: undefined }
  return decideBootstrap(pod(name), { ...defaults, ...facts })
}

t.test('the volume in the claim bootstraps once every pod is known to be empty', async t => {
  t.same(decide('etcd-1', {}), { kind: 'write', claim: { ...UNANIMOUS, emptyPods: ['etcd-1'] } })
  t.same(decide('etcd-1', { claim: UNANIMOUS }), { kind: 'bootstrap' })
  t.has(decide('etcd-0', { claim: UNANIMOUS, volumeId: 'a' }), { reason: 'WaitingForFounder' })
})

t.test('a silent pod, a trace of a cluster or the operator prevents a bootstrap', async t => {
  t.match(decide('etcd-1', { claim: { ...UNANIMOUS, emptyPods: ['etcd-1', 'etcd-2'] } }),
    { reason: 'WaitingForPods', message: 'etcd-0 may have data' })
  t.has(decide('etcd-1', { claim: UNANIMOUS, replicas: 5 }), { reason: 'WaitingForPods' })
  t.has(decide('etcd-1', { claim: UNANIMOUS, trace: 'a Secret' }), { reason: 'PreviousClusterFound' })
  t.has(decide('etcd-1', { claim: UNANIMOUS, isAllowed: false }), { reason: 'BootstrapDisabled' })
  t.has(decide('etcd-1', { claim: UNANIMOUS, replicas: 0 }), { reason: 'ScaledDown' })
})

t.test('an open claim passes on if its volume or its pod is gone', async t => {
  t.has(decide('etcd-1', { claim: UNANIMOUS, volumeId: 'new' }), { claim: { founder: 'etcd-1', volumeId: 'new' } })
  t.has(decide('etcd-0', { claim: UNANIMOUS, volumeId: 'a', replicas: 1 }), { claim: { founder: 'etcd-0' } })
})

t.test('in any order of steps, no pod bootstraps while another has not run', async t => {
  const step = fc.record({ name: fc.constantFrom('etcd-0', 'etcd-2'), volumeId: fc.uuid(), isClaimLost: fc.boolean() })
  t.doesNotThrow(() => fc.assert(fc.property(fc.array(step), steps => {
    let claim: OpenClaim | undefined
    return steps.every(({ name, volumeId, isClaimLost }) => {
      if (isClaimLost) claim = undefined
      const first = decide(name, { claim, volumeId })
      if (first.kind === 'write') claim = first.claim
      return decide(name, { claim, volumeId }).kind === 'wait'
    })
  }), { seed: 1 }))
})

t.test('a claim with an invalid cluster ID is not mistaken for an open one', async t => {
  t.same(parseClaim(JSON.stringify(UNANIMOUS)), UNANIMOUS)
  t.same(parseClaim('{"clusterId": "abc"}'), { clusterId: 'abc' })
  for (const claim of [{}, { clusterId: '' }, { ...UNANIMOUS, clusterId: 1 }]) {
    t.equal(parseClaim(JSON.stringify(claim)), undefined)
  }
})

t.test('only a pod of this StatefulSet beyond a positive replica count is surplus', async t => {
  const check = (name: string, replicas: number): boolean => isSurplus(pod('etcd-0'), name, replicas)
  t.same([check('etcd-3', 3), check('etcd-2', 3), check('etcd-2', 0), check('other-9', 3), check('etcd-x', 1)],
    [true, false, false, false, false])
})

t.test('the certificates cover every name of the client Service', async t => {
  t.same(listServiceNames(pod('etcd-0')), ['etcd', 'etcd.db', 'etcd.db.svc', 'etcd.db.svc.cluster.local'])
})
