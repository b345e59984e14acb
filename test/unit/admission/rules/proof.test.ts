import t from 'tap'
import {
  createTarget, isCurrent, isExemptFromProof, needsLease, updateTarget
} from '../../../../src/admission/rules/proof.ts'
import type { ProofTarget } from '../../../../src/admission/rules/proof.ts'
import type { MemberStatus } from '../../../../src/admission/rules/types.ts'
import { voter } from '../../../support/views.ts'

const PUT: ProofTarget = createTarget({ kind: 'revision', revision: 10n }, { writtenAtMs: 0, writeMs: 5 }, undefined)
const LEASE: ProofTarget = { ...PUT, marker: { kind: 'lease', leaseId: '7' } }
const STATUS: MemberStatus = { dbSizeBytes: 1, leader: undefined, raftIndex: 99n, raftAppliedIndex: 99n, errors: [] }

const at = (revision: bigint): MemberStatus => ({ ...STATUS, revision })

t.test('only a response that shows the marker counts', async t => {
  const rows = [
    ['at the revision', PUT, at(10n), undefined, 'applied', 0],
    ['past the revision', PUT, at(11n), undefined, 'applied', 0],
    ['before the revision', PUT, at(9n), undefined, 'behind', 500],
    ['at the revision, by its metrics', PUT, { ...STATUS, metricsRevision: 10n }, undefined, 'applied', 0],
    ['a Status without a revision', PUT, STATUS, undefined, 'unknown', 0],
    ['no Status', { ...PUT, progress: 'applied' }, undefined, undefined, 'unknown', 0],
    ['has the lease', LEASE, undefined, true, 'applied', 0],
    ['lacks the lease', LEASE, at(11n), false, 'behind', 500],
    ['no response about the lease', LEASE, at(11n), undefined, 'unknown', 0]
  ] as const
  for (const [name, target, status, hasLease, progress, lackedAtMs] of rows) {
    t.strictSame(updateTarget(target, { status, hasLease, sentAtMs: 500 }), { ...target, progress, lackedAtMs }, name)
  }
})

t.test('a proof expires, but a member that is behind keeps its marker for longer', async t => {
  const rows = [
    [0, 2_000, 700, true],
    [0, 2_001, 700, false],
    [0, 3_600, 1_500, true],
    [4_900, 5_000, 700, true],
    [4_900, 5_001, 700, false]
  ] as const
  for (const [lackedAfterMs, elapsedMs, probeTimeoutMs, expected] of rows) {
    const target = { ...PUT, writtenAtMs: 100, lackedAtMs: 100 + lackedAfterMs }
    t.equal(isCurrent(target, 100 + elapsedMs, probeTimeoutMs), expected, `after ${elapsedMs} ms`)
  }
})

t.test('a member gets a lease if its revision is unknown, or may have diverged', async t => {
  const rows = [
    ['no Status', undefined, 'member', undefined, true],
    ['before the marker', at(9n), 'member', undefined, false],
    ['at the marker before it was written', at(10n), 'member', undefined, true],
    ['reached its last revision', at(9n), 'member', { ...PUT, progress: 'applied' }, false],
    ['missed its last revision', at(9n), 'member', { ...PUT, progress: 'behind' }, true],
    ['missed it, but cannot be asked for a lease', at(9n), 'unidentified', { ...PUT, progress: 'behind' }, false],
    ['missed its last lease', at(9n), 'member', { ...LEASE, progress: 'behind' }, false]
  ] as const
  for (const [name, status, peer, previous, expected] of rows) {
    t.equal(needsLease({ status, peer }, previous, 10n), expected, name)
  }
})

t.test('only a voter that the setup hides from both queries is exempt', async t => {
  const rows = [
    ['both ports are closed', {}, true],
    ['its Status has timed out', { isClientPortClosed: false }, false],
    ['nothing is known of its client port', { isClientPortClosed: undefined }, false],
    ['its peer port accepts this host', { peer: 'member' }, false],
    ['it is a learner', { isLearner: true }, false]
  ] as const
  for (const [name, overrides, expected] of rows) {
    const member = voter('m3', { peer: 'unidentified', isClientPortClosed: true, ...overrides })
    t.equal(isExemptFromProof(member), expected, name)
  }
})

t.test('the duration of a write ages a proof, unless the previous write was as slow', async t => {
  const rows = [[undefined, 100], [5, 105], [2_900, 2_600]] as const
  for (const [writeMs, lackedAtMs] of rows) {
    const previous = writeMs === undefined ? undefined : { ...PUT, writeMs }
    t.has(createTarget(PUT.marker, { writtenAtMs: 100, writeMs: 2_500 }, previous), { lackedAtMs, progress: 'unknown' })
  }
})
