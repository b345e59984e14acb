/** A rotation that an earlier release has started continues. See "Stored formats" in CONTRIBUTING.md. */
import { createReadStream, readFileSync } from 'node:fs'
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { parseRotationProgress } from '../../../../src/admission/state/codec.ts'
import { readArchive } from '../../../../src/cluster/backup/archive.ts'
import { memberIdFromHex } from '../../../../src/lib/etcd.ts'
import { readSavedRecords } from '../../../../src/member/fencing/files.ts'
import { isAuthenticNotice } from '../../../../src/member/fencing/notice.ts'
import { isAuthenticRecord, readFenceState } from '../../../../src/member/fencing/records.ts'
import { syncFenceState } from '../../../../src/member/fencing/state.ts'
import { settleRotation } from '../../../../src/member/rotation/progress.ts'
import { isAuthenticProgress, isVouchedSecret, verifyEnd } from '../../../../src/member/rotation/secrets.ts'
import { readTrust } from '../../../../src/member/state/certificates.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import {
  hasRotatedLeaves, prepareRotatedStart, readRotation, updateRotation
} from '../../../../src/member/state/rotation-file.ts'
import { trustedCaFile } from '../../../../src/pki/trust/layout.ts'
import { chooseRestoredTrust, isRetired, listSigners, selectClusterPki } from '../../../../src/pki/trust/trust.ts'
import type { Trust } from '../../../../src/pki/trust/trust.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { connect, listed } from './helpers.ts'

const ROOT = join(import.meta.dirname, '..', '..', '..', 'fixtures', '95519d01')
const readJson = (name: string): unknown => JSON.parse(readFileSync(join(ROOT, name), 'utf8'))

t.test('a stored rotation opens whole, and its secrets keep their meaning', async t => {
  const memberDir = new MemberDir(join(ROOT, 'member'))
  const rotation = (await readRotation(memberDir))!
  t.strictSame(rotation, readJson('member/pki/rotation.json'))
  t.ok(isVouchedSecret(rotation.bearer, rotation.memberId, rotation.secret))
  t.ok(isRetired(await readTrust(memberDir), rotation.cluster.old.cert))

  const keys = readJson('etcd-keys.json') as Record<'rotation/1' | 'rotated', string>
  t.ok(isAuthenticProgress(rotation, parseRotationProgress(keys['rotation/1'])!))
  t.equal(verifyEnd('c1', keys.rotated, rotation.etcd.next.cert), 'abcdef')
})

/** One cluster, which was restored from a survivor and then rotated. Each directory is a member's in one phase. */
const PHASES = join(ROOT, '..', 'bc1c10b0')
const readPhase = (...path: string[]): string => readFileSync(join(PHASES, ...path), 'utf8')
const OLD_CA = readPhase('restored', 'pki', 'ca.crt')
const NEW_CA = readPhase('rotated', 'pki', 'ca.crt')

async function copyPhase (t: Test, name: string): Promise<{ memberDir: MemberDir, member: AdmittedMember }> {
  const memberDir = new MemberDir(scratchDirectory(t))
  await cp(join(PHASES, name), memberDir.path, { recursive: true })
  return { memberDir, member: await readMemberFile(memberDir) as AdmittedMember }
}

t.test('each stored phase opens with the CAs that it had', async t => {
  const cases: Record<string, [ca: string, phase: Trust['phase'], signers: number]> = {
    'restored': [OLD_CA, undefined, 1],
    'started': [NEW_CA, 'started', 2],
    'started-keyless': [NEW_CA, 'started', 0],
    'abandoned': [OLD_CA, undefined, 1],
    'finishing': [NEW_CA, 'finishing', 2],
    'finished': [NEW_CA, 'finished', 2],
    'complete': [NEW_CA, undefined, 1],
    'rotated': [NEW_CA, undefined, 1]
  }
  for (const [name, expected] of Object.entries(cases)) {
    const { memberDir } = await copyPhase(t, name)
    const trust = await readTrust(memberDir)
    t.same([trust.ca?.cert, trust.phase, listSigners(trust.ca).length], expected, name)
    t.equal(trust.damage, undefined)
    const rotation = await updateRotation(memberDir)
    t.same(await readTrust(memberDir), trust, 'completing an interrupted step changes no answer')
    if (rotation === undefined) continue
    t.strictSame(rotation, JSON.parse(readPhase(name, 'pki', 'rotation.json')))
    t.equal(readFileSync(trustedCaFile(memberDir), 'utf8'), readPhase(name, 'pki', 'ca.crt'))
    t.ok(await hasRotatedLeaves(memberDir))
  }
})

t.test('a stored rotation completes, and keeps the fence from before it', async t => {
  for (const name of ['started', 'finishing', 'finished']) {
    const { memberDir, member } = await copyPhase(t, name)
    const store = createMemoryStore()
    const keys = Object.entries(JSON.parse(readPhase('started', 'etcd-keys.json')) as Record<string, string>)
    await store.txn({ compare: [], success: keys.map(([key, value]) => ({ op: 'put', key, value })) }, { timeoutMs: 1 })
    const self = { ...listed(1), id: memberIdFromHex(member.memberId)! }
    if (name === 'started') await updateRotation(memberDir, current => ({ ...current, phase: 'finishing' }))
    await prepareRotatedStart(memberDir)
    t.equal(await settleRotation(memberDir, member, connect(store, [self])), undefined, name)
    t.equal(readFileSync(trustedCaFile(memberDir), 'utf8'), NEW_CA)

    await syncFenceState(memberDir, member, store)
    const state = await readFenceState(store, member.clusterId, NEW_CA)
    t.match(state, { value: { records: [{ notice: { hasNewCa: true }, peerUrls: [/12380/, /22380/] }] } })
    t.ok(state.ok && isAuthenticNotice(state.value.records[0]!.notice, OLD_CA))
  }
})

t.test('a fence that outlasted its key is published again, so that a split brain is reported', async t => {
  const { memberDir, member } = await copyPhase(t, 'rotated')
  const [stored] = await readSavedRecords(memberDir, member)
  t.ok(isAuthenticRecord(stored!, OLD_CA))
  const store = createMemoryStore()
  await syncFenceState(memberDir, member, store)
  t.match(await readFenceState(store, member.clusterId, NEW_CA), { value: { records: [{ notice: stored!.notice }] } })
})

t.test('a backup that a started node took with only the old CAs is restored under that node\'s', async t => {
  const { cas } = await readArchive(createReadStream(join(PHASES, 'started', 'backup.tar.gz')))
  t.equal(selectClusterPki(cas)?.etcdCa.cert, OLD_CA)
  const own = await readTrust((await copyPhase(t, 'started')).memberDir)
  t.equal(selectClusterPki(chooseRestoredTrust(cas, own))?.etcdCa.cert, NEW_CA)
})
