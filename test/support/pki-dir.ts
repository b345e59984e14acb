import { readPair, writePair, writePublic, writeSecret } from '../../src/pki/files.ts'
import { clusterCaFiles, etcdCaFiles, serviceAccountFiles } from '../../src/pki/trust/layout.ts'
import { createClusterPki } from '../../src/pki/trust/pki-dir.ts'
import type { ClusterPki } from '../../src/pki/trust/trust.ts'

/** Creates a PKI directory in k0s's layout, or loads it if it already exists. */
export async function ensurePkiDir (pkiDir: string): Promise<ClusterPki> {
  if (await readPair(etcdCaFiles(pkiDir)) !== undefined) return createClusterPki(pkiDir)
  const pki = await createClusterPki()
  await writeSecret(serviceAccountFiles(pkiDir).key, pki.clusterCa.saKey)
  await writePublic(serviceAccountFiles(pkiDir).pub, pki.clusterCa.saPub)
  await writePair(clusterCaFiles(pkiDir), pki.clusterCa)
  await writePair(etcdCaFiles(pkiDir), pki.etcdCa)
  return pki
}
