/**
 * Checks that a controller has its cluster's CA. k0s generates a new CA whenever it starts without ca.crt or ca.key.
 * The controller then stays an etcd member, but rejects the cluster's workers, and issues tokens for the wrong CA.
 *
 * Each API server appends its client CA to a ConfigMap, so the first certificate there is the one that the cluster has
 * had for longest. See `combinedClusterAuthenticationInfo` in Kubernetes' pkg/controlplane/controller.
 */
import { X509Certificate } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { connectKubernetes } from '../lib/kubernetes.ts'

export const CA_CONFIG_MAP = 'extension-apiserver-authentication'
const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

export type CaState = 'confirmed' | 'mismatch' | 'unknown'

/**
 * Compares the local CA with the cluster's, by public key, because a renewed certificate keeps its key.
 * @throws if a certificate is malformed
 */
export function compareCas (localPem: string, clusterPem: string): CaState {
  const [clusterKey] = listPublicKeys(clusterPem)
  const localKeys = listPublicKeys(localPem)
  if (clusterKey === undefined || localKeys.length === 0) return 'unknown'
  return localKeys.some(key => key.equals(clusterKey)) ? 'confirmed' : 'mismatch'
}

function listPublicKeys (pem: string): KeyObject[] {
  const certificates = pem.match(PEM_CERTIFICATE) ?? []
  return certificates.map(certificate => new X509Certificate(certificate).publicKey)
}

/**
 * Reads both CAs and compares them. The result is `unknown` if either is unavailable.
 * @param clientCaFile the file from which the local API server takes its client CA
 */
export async function readCaState (kubeconfig: string, clientCaFile: string): Promise<CaState> {
  const call = connectKubernetes(kubeconfig)
  try {
    const configMap = await call(async api =>
      api.readNamespacedConfigMap({ namespace: 'kube-system', name: CA_CONFIG_MAP }))
    return compareCas(await readFile(clientCaFile, 'utf8'), configMap?.data?.['client-ca-file'] ?? '')
  } catch {
    return 'unknown'
  }
}
