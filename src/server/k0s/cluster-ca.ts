/**
 * Checks that a controller has its cluster's CA. k0s generates a new CA whenever it starts without ca.crt or ca.key.
 * The controller then stays an etcd member, but rejects the cluster's workers, and issues tokens for the wrong CA.
 *
 * Each API server appends its client CA to a ConfigMap, so the first certificate there is the one that the cluster has
 * had for longest. See `combinedClusterAuthenticationInfo` in Kubernetes' pkg/controlplane/controller.
 */
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreNotFound } from '../../lib/errors.ts'
import { connectKubernetes } from '../../lib/kubernetes.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { isSamePublicKey } from '../../pki/key-types.ts'
import { parseBundle } from '../../pki/pem.ts'
import type { K0sAttachment } from '../server-file.ts'

const CA_CONFIG_MAP = 'extension-apiserver-authentication'

export type CaState = 'confirmed' | 'mismatch' | 'unknown'

/** Compares the local CA with the cluster's, by public key, because a renewed certificate keeps its key. */
export function compareCas (localPem: string, clusterPem: string): CaState {
  // The certificate that would decide may be the malformed one.
  if (hasMalformedCertificate(localPem) || hasMalformedCertificate(clusterPem)) return 'unknown'
  const [clusterCa] = parseBundle(clusterPem)
  const localCas = parseBundle(localPem)
  if (clusterCa === undefined || localCas.length === 0) return 'unknown'
  return localCas.some(ca => isSamePublicKey(ca.publicKey, clusterCa.publicKey)) ? 'confirmed' : 'mismatch'
}

function hasMalformedCertificate (pem: string): boolean {
  const headers = pem.match(/-----BEGIN CERTIFICATE-----/g) ?? []
  return parseBundle(pem).length < headers.length
}

/**
 * Reads both CAs and compares them. The result is `unknown` if Kubernetes does not respond, or a file is unreadable.
 * @param clientCaFile the file from which the local API server takes its client CA, if that is not k0s's own CA
 */
export async function readCaState (
  { kubeconfig, dataDir }: Pick<K0sAttachment, 'kubeconfig' | 'dataDir'>, clientCaFile: string | undefined
): Promise<CaState> {
  const call = connectKubernetes(kubeconfig)
  const certFile = join(dataDir, 'pki', 'ca.crt')
  const keyFile = join(dataDir, 'pki', 'ca.key')
  try {
    const configMap = await call(async api =>
      api.readNamespacedConfigMap({ namespace: 'kube-system', name: CA_CONFIG_MAP }))
    // A controller that has lost either file keeps running, but gets a new CA at its next start.
    const files = await Promise.all([certFile, keyFile].map(async file => stat(file).catch(ignoreNotFound)))
    if (files.includes(undefined)) return 'mismatch'
    return compareCas(await readTextFile(clientCaFile ?? certFile), configMap?.data?.['client-ca-file'] ?? '')
  } catch {
    return 'unknown'
  }
}
