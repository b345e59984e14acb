import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { decideStoredCas, replaceCas } from '../../../../src/member/state/certificates.ts'
import type { CaDecision, CaFacts } from '../../../../src/member/state/certificates.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { readPair } from '../../../../src/pki/files.ts'
import { hasCaKeys, locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { storeCas } from '../../../../src/pki/trust/member-store.ts'
import { createClusterPki } from '../../../../src/pki/trust/pki-dir.ts'
import { listCrashStates } from '../../support/flushes.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { loadPki } from '../fixtures.ts'

const SAME_ID = { hasSameClusterId: true }
const OTHER_ID = { hasSameClusterId: false }
const NO_CAS = { ca: undefined, clusterCa: undefined }
const [former, present] = [await createClusterPki(), await createClusterPki()]

t.test('a server loads the cluster\'s CAs from a member that received the CA keys', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const { etcdCa, clusterCa } = present
  t.notOk(hasCaKeys(memberDir))

  await storeCas(memberDir, { ca: etcdCa, clusterCa })
  for (const key of ['ca.key', 'cluster/ca.key', 'cluster/sa.key']) {
    t.equal(statSync(memberDir.join('pki', key)).mode & 0o777, 0o600, key)
  }
  const pki = await loadPki(memberDir)
  t.same(pki.serverCa, clusterCa, 'one token works with all servers')
  t.same(await pki.caFiles.readClusterCa(), clusterCa)
  t.same(await pki.caFiles.readEtcdCa(), etcdCa)

  await replaceCas(memberDir, { ca: etcdCa, clusterCa: undefined }, SAME_ID)
  t.same((await loadPki(memberDir)).serverCa, etcdCa, 'falls back to the etcd CA')
})

t.test('stored CA keys stay in use only for the cluster that granted them', async t => {
  const rejoin: CaFacts = { hasSameClusterId: true, etcdCa: 'same', isKeyGranted: false, hasOtherClusterCa: true }
  const grantedAgain = { isKeyGranted: true, hasOtherClusterCa: false }
  const cases: Record<string, [Partial<CaFacts>, CaDecision]> = {
    'a rejoin with an exhausted token': [{}, 'keep'],
    'a rejoin through a server without a CA': [{ etcdCa: 'unknown' }, 'keep'],
    'a rejoin that grants the keys again': [grantedAgain, 'overwrite'],
    'a restored cluster that grants the same keys': [{ ...grantedAgain, hasSameClusterId: false }, 'overwrite'],
    'another cluster without a CA': [{ hasSameClusterId: false, etcdCa: 'unknown' }, 'set-aside'],
    'another cluster with the same etcd CA, and no keys': [{ hasSameClusterId: false }, 'set-aside'],
    'the same etcd CA, but another cluster CA': [{ hasSameClusterId: false, isKeyGranted: true }, 'set-aside'],
    'a re-created etcd with its old ID': [{ etcdCa: 'other' }, 'set-aside'],
    'the same, with its keys': [{ ...grantedAgain, etcdCa: 'other' }, 'set-aside']
  }
  for (const [name, [facts, decision]] of Object.entries(cases)) {
    t.equal(decideStoredCas({ ...rejoin, ...facts }), decision, name)
  }
})

t.test('keeps the CA key during recovery from data loss, but not on a new join', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const files = locateMemberCas(memberDir).etcd
  const ca = await createCa('etcd-ca')
  const withoutKey = { ca: { cert: ca.cert, key: undefined }, clusterCa: undefined }
  await storeCas(memberDir, { ca, clusterCa: undefined })
  await replaceCas(memberDir, withoutKey, SAME_ID)
  t.same(await readPair(files), ca)
  await replaceCas(memberDir, withoutKey, OTHER_ID)
  t.equal(existsSync(files.cert), true)
  t.equal(existsSync(files.key), false)
})

t.test('the CA in --cert-dir tells a re-created etcd from the member\'s own', async t => {
  const [ca, otherCa] = [await createCa('etcd-ca'), await createCa('etcd-ca')]
  const root = t.testdir({ own: { 'ca.crt': ca.cert }, other: { 'ca.crt': otherCa.cert } })
  const memberDir = new MemberDir(root)
  await storeCas(memberDir, { ca, clusterCa: undefined })
  await replaceCas(memberDir, NO_CAS, { ...SAME_ID, certDir: join(root, 'own') })
  t.ok(hasCaKeys(memberDir))
  await replaceCas(memberDir, NO_CAS, { ...SAME_ID, certDir: join(root, 'other') })
  t.notOk(hasCaKeys(memberDir))
})

t.test('a CA that the operator has put in the member\'s directory for --cert-dir stays there', async t => {
  const { cert } = await createCa('etcd-ca')
  const memberDir = new MemberDir(t.testdir({ pki: { 'ca.crt': cert } }))
  await replaceCas(memberDir, NO_CAS, { ...OTHER_ID, certDir: memberDir.join('pki') })
  t.equal(readFileSync(locateMemberCas(memberDir).etcd.cert, 'utf8'), cert)
})

t.test('a power failure loses no key that is being granted again', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const { etcdCa, clusterCa } = present
  const store = async (): Promise<void> => { await replaceCas(memberDir, { ca: etcdCa, clusterCa }, OTHER_ID) }
  await store()
  for (const path of await listCrashStates(t, memberDir.path, store)) {
    const { caFiles } = await loadPki(new MemberDir(path))
    t.same(await caFiles.readClusterCa(), clusterCa)
  }
})

t.test('a move to another cluster loses no old key in a power failure, and a rerun leaves none in use', async t => {
  const grants = { 'without a CA': NO_CAS, 'with keys': { ca: present.etcdCa, clusterCa: present.clusterCa } }
  for (const [name, grant] of Object.entries(grants)) {
    await t.test(name, async t => {
      const memberDir = new MemberDir(scratchDirectory(t))
      await storeCas(memberDir, { ca: former.etcdCa, clusterCa: former.clusterCa })
      const move = async (dir: MemberDir): Promise<void> => { await replaceCas(dir, grant, OTHER_ID) }
      for (const path of await listCrashStates(t, memberDir.path, async () => move(memberDir))) {
        await move(new MemberDir(path))
        const files = readdirSync(path, { recursive: true, encoding: 'utf8' }).filter(file => file.includes('.key'))
        for (const key of [former.etcdCa.key, former.clusterCa.key, former.clusterCa.saKey]) {
          const copies = files.filter(file => readFileSync(join(path, file), 'utf8') === key)
          t.strictSame(copies.map(file => file.includes('.aside-')), [true])
        }
      }
    })
  }
})
