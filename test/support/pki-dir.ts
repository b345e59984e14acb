import { createClusterPki } from '../../src/member/certificates/cluster-pki.ts'
import type { ClusterPki } from '../../src/member/certificates/cluster-pki.ts'
import { writeClusterCa } from '../../src/pki/ca-files.ts'
import { readPair, writePair } from '../../src/pki/files.ts'
import { etcdCaFiles } from '../../src/pki/layout.ts'

/** Creates a PKI directory in k0s's layout, or loads it if it already exists. */
export async function ensurePkiDir (pkiDir: string): Promise<ClusterPki> {
  if (await readPair(etcdCaFiles(pkiDir)) !== undefined) return createClusterPki(pkiDir)
  const pki = await createClusterPki()
  await writeClusterCa(pkiDir, pki.clusterCa)
  await writePair(etcdCaFiles(pkiDir), pki.etcdCa)
  return pki
}
