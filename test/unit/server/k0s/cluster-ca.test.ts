import t from 'tap'
import { createCa } from '../../../../src/pki/certificates.ts'
import { compareCas } from '../../../../src/server/k0s/cluster-ca.ts'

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

t.test('a malformed certificate proves nothing, even beside a valid one', async t => {
  const lines = original.split('\n')
  const damages = {
    'a lost line': lines.toSpliced(2, 1).join('\n'),
    'a stray character': lines.with(2, '?').join('\n'),
    'no end': lines.slice(0, 3).join('\n')
  }
  for (const [name, damaged] of Object.entries(damages)) {
    t.equal(compareCas(original, damaged + generated), 'unknown', `${name} does not blame the right CA`)
    t.equal(compareCas(generated, damaged + generated), 'unknown', `${name} does not confirm the wrong CA`)
    t.equal(compareCas(damaged + generated, original), 'unknown', `${name} in the local bundle`)
  }
})
