import { readPair, writePair } from '../../src/pki/files.ts'
import { writeClusterCa } from '../../src/trust/ca-files.ts'
import { etcdCaFiles } from '../../src/trust/layout.ts'
import { createClusterPki } from '../../src/trust/pki-dir.ts'
import type { ClusterPki } from '../../src/trust/pki-dir.ts'

/** Creates a PKI directory in k0s's layout, or loads it if it already exists. */
export async function ensurePkiDir (pkiDir: string): Promise<ClusterPki> {
  if (await readPair(etcdCaFiles(pkiDir)) !== undefined) return createClusterPki(pkiDir)
  const pki = await createClusterPki()
  await writeClusterCa(pkiDir, pki.clusterCa)
  await writePair(etcdCaFiles(pkiDir), pki.etcdCa)
  return pki
}
