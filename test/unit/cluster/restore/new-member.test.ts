import t from 'tap'
import { chooseCas, chooseRestoredIdentity } from '../../../../src/cluster/restore/new-member.ts'
import type { Restore } from '../../../../src/cluster/restore/request.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { createCa, fingerprint, reissueCa } from '../../../../src/pki/certificates.ts'
import type { GrantedCas } from '../../../../src/pki/trust/member-store.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { createMember } from '../../member/fixtures.ts'

const DAY_MS = 24 * 3_600_000

t.test('a restore at another address keeps the member\'s client port', async t => {
  const old = { peerUrl: 'https://192.0.2.1:2380', clientUrl: 'https://192.0.2.1:4001' }
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), old)
  const host = { memberDir, etcdFlags: [], flags: { peerUrl: 'https://192.0.2.2:2380' } }
  const { clientUrl } = await chooseRestoredIdentity({ request: { host } } as unknown as Restore)
  t.equal(clientUrl, 'https://192.0.2.2:4001')
})

t.test('a restore does not undo the renewal of a CA, whichever side has it', async t => {
  const old = await createCa('etcd-ca', new Date(Date.now() - 3_640 * DAY_MS))
  const renewed = { ...old, cert: await reissueCa(old) }
  const other = await createCa('etcd-ca')
  const clusterCa = { ...other, saKey: '', saPub: '' }
  async function choose (backupCa: GrantedCas['ca'], localCa: GrantedCas['ca']): Promise<string> {
    const source = { cas: { ca: backupCa, clusterCa } }
    const local = { ca: localCa, cas: { ca: localCa, clusterCa } }
    const { pki: { etcdCa } } = await chooseCas({ request: { newCa: false }, source, local } as unknown as Restore)
    return etcdCa.cert
  }
  t.equal(await choose(old, renewed), renewed.cert)
  t.equal(await choose(renewed, old), renewed.cert)
  t.equal(await choose(old, other), old.cert, 'another CA is no renewal')
})

t.test('a copy gets the CAs of its original only if the operator says so', async t => {
  const [original, own] = [await createCa('production'), await createCa('staging')]
  const clusterCa = { ...own, saKey: '', saPub: '' }
  const node = { cas: { ca: own, clusterCa } }
  const rotatedNode = { cas: { ...node.cas, retiredCas: [fingerprint(original.cert)] } }
  const cases: Record<string, [request: object, source: object, local: object | undefined, expected: string]> = {
    'an unrelated cluster': [{}, {}, node, 'CaChoiceRequired'],
    '--force': [{ isForced: true }, {}, node, 'CaChoiceRequired'],
    'an earlier copy with those CAs': [{}, {}, { cas: { ca: original, clusterCa } }, 'CaChoiceRequired'],
    'another release': [{}, { copyReason: 'other-release' }, undefined, 'CaChoiceRequired'],
    '--keep-ca': [{ keepCa: true }, {}, node, 'original'],
    '--new-ca': [{ newCa: true }, {}, node, 'other'],
    'a drill': [{ isDrill: true }, { copyReason: 'other-release' }, undefined, 'original'],
    'a plain snapshot': [{}, { cas: {} }, node, 'other'],
    'a node that has retired those CAs': [{}, {}, rotatedNode, 'other'],
    'a recovery on a new host': [{}, { copyReason: undefined }, undefined, 'original']
  }
  for (const [name, [request, fields, local, expected]] of Object.entries(cases)) {
    const source = { copyReason: 'unrelated', cas: { ca: original, clusterCa }, ...fields }
    const outcome = await chooseCas({ request, source, local } as unknown as Restore).then(
      ({ pki }) => pki.etcdCa.cert === original.cert ? 'original' : 'other',
      (error: unknown) => (error as { code?: string }).code)
    t.equal(outcome, expected, name)
  }
})
