import t from 'tap'
import { compareCas } from '../../../src/k0s/cluster-ca.ts'
import { createCa } from '../../../src/pki/certificates.ts'

const { cert: original } = await createCa('kubernetes-ca')
const { cert: generated } = await createCa('kubernetes-ca')

t.test('the cluster\'s CA is the first that was published, even once another has been added', async t => {
  t.equal(compareCas(original, original + generated), 'confirmed')
  t.equal(compareCas(generated, original + generated), 'mismatch')
})

t.test('a bundle of client CAs may have the cluster\'s CA anywhere', async t => {
  t.equal(compareCas(generated + original, original), 'confirmed')
})

t.test('a missing certificate proves nothing', async t => {
  t.equal(compareCas(original, ''), 'unknown')
  t.equal(compareCas('', original), 'unknown')
})
