import type { V1Secret } from '@kubernetes/client-node'
import { LockkeeperError } from '../../lib/errors.ts'
import { connectKubernetes, decodeSecretData } from '../../lib/kubernetes.ts'
import { SECRET_TYPE } from './bootstrap-secret.ts'
import type { BootstrapSecret } from './bootstrap-secret.ts'

const NAMESPACE = 'kube-system'

/** On failure, each method rejects with an error whose message can be shown to the operator. */
export interface SecretsClient {
  list: () => Promise<readonly BootstrapSecret[]>
  /** Creates a Secret. Returns false if it already exists. */
  create: (secret: Omit<BootstrapSecret, 'createdAt'>) => Promise<boolean>
  /** Deletes a Secret. Returns false if it does not exist. */
  remove: (name: string) => Promise<boolean>
}

/** Creates a client for the bootstrap token Secrets in kube-system, given the path of a kubeconfig. */
export function createSecretsClient (kubeconfig: string, timeoutMs?: number): SecretsClient {
  const call = connectKubernetes(kubeconfig, timeoutMs)
  return {
    async list () {
      const query = { namespace: NAMESPACE, fieldSelector: `type=${SECRET_TYPE}` }
      const secrets = await call(async api => api.listNamespacedSecret(query))
      // Mistaking a proxy error page or a login redirect for an empty list would invalidate every token.
      if (secrets?.kind !== 'SecretList') throw new LockkeeperError('the response is not a Kubernetes SecretList')
      return secrets.items.map(fromKubernetes)
    },
    async create ({ name, data }) {
      const metadata = { name, namespace: NAMESPACE }
      const body = { apiVersion: 'v1', kind: 'Secret', type: SECRET_TYPE, metadata, stringData: { ...data } }
      // The client's model classes have no methods, so a plain object is safe here.
      // oxlint-disable-next-line typescript/no-unsafe-class-instance-assignment
      return await call(async api => api.createNamespacedSecret({ namespace: NAMESPACE, body }), 409) !== undefined
    },
    async remove (name) {
      return await call(async api => api.deleteNamespacedSecret({ namespace: NAMESPACE, name }), 404) !== undefined
    }
  }
}

function fromKubernetes ({ metadata, data }: V1Secret): BootstrapSecret {
  return {
    name: metadata?.name ?? '',
    createdAt: metadata?.creationTimestamp?.toISOString() ?? '',
    data: decodeSecretData(data)
  }
}
