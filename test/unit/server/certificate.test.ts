import t from 'tap'
import type { ServerPki } from '../../../src/pki/trust/server-pki.ts'
import { certificateWarnings } from '../../../src/server/certificate.ts'
import { newCa, newLeaf } from '../../support/foreign-certificates.ts'

t.test('warns about an API certificate from another CA, unless its file has the chain up to the root', async t => {
  const [serverCa, root] = [await newCa('lockkeeper-ca'), await newCa('root')]
  const intermediate = await newCa('intermediate', { issuer: root })
  const leaf = await newLeaf(intermediate)
  const cases: Record<string, [ReadonlyArray<{ readonly cert: string }>, hasWarning: boolean]> = {
    'the certificate alone': [[leaf], true],
    'with its intermediate': [[leaf, intermediate], true],
    'with its root, but not its intermediate': [[leaf, root], true],
    'with another root': [[leaf, intermediate, await newCa('root')], true],
    'the whole chain': [[leaf, intermediate, root], false],
    'a self-signed certificate': [[root], false],
    'from the server\'s CA': [[await newLeaf(serverCa)], false]
  }
  for (const [name, [chain, hasWarning]] of Object.entries(cases)) {
    const pair = { cert: chain.map(({ cert }) => cert).join(''), key: '' }
    const warnings = certificateWarnings(pair, {}, { serverCa } as unknown as ServerPki)
    t.strictSame(warnings.map(warning => warning.includes('lacks its root CA')), hasWarning ? [true] : [], name)
  }
})
