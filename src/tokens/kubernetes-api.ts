/** Kubernetes' API, as far as tokens need it. */
import { once } from 'node:events'
import type { CoreV1Api, V1Secret } from '@kubernetes/client-node'
import { SECRET_TYPE } from './bootstrap-secret.ts'
import { droppedUser } from '../lib/privileges.ts'
import type { BootstrapSecret } from './bootstrap-secret.ts'

const NAMESPACE = 'kube-system'
/** The API server answers within milliseconds; a joiner's whole attempt has 10 s (k0s). */
const TIMEOUT_MS = 3_000

/** Its functions reject with an Error whose message is for the operator. */
export interface SecretsClient {
  list: () => Promise<readonly BootstrapSecret[]>
  /** @returns false when the name is taken */
  create: (secret: Omit<BootstrapSecret, 'createdAt'>) => Promise<boolean>
  /** @returns false when there was none */
  remove: (name: string) => Promise<boolean>
}

/** @param kubeconfig is read for each call: k0s writes it anew, with a new certificate, whenever it starts */
export function createSecretsClient (kubeconfig: string): SecretsClient {
  /** @param expected a status that is no error: the answer is undefined then */
  async function call<T> (run: (api: CoreV1Api) => Promise<T>, expected?: number): Promise<T | undefined> {
    // Loaded when it is needed: it takes half a second, and most servers have no Kubernetes.
    const { ApiException, CoreV1Api, createConfiguration, KubeConfig, ServerConfiguration } =
      await import('./kubernetes-client.ts')
    const deadline = AbortSignal.timeout(TIMEOUT_MS)
    try {
      const config = new KubeConfig()
      config.loadFromFile(kubeconfig)
      const cluster = config.getCurrentCluster()
      if (cluster === null) throw new Error(`${kubeconfig} names no cluster`)
      // Even without root, a plugin would inherit root's environment and could type into root's terminal (TIOCSTI).
      const [owner, user] = [droppedUser(), config.getCurrentUser()]
      if (owner !== undefined && (user?.exec !== undefined || user?.authProvider !== undefined)) {
        throw new Error(`cannot run the credential plugin in ${kubeconfig} from a root session: user ${owner.name} ` +
          `controls ${owner.path}. Use a kubeconfig with a certificate or a token`)
      }
      const answer = run(new CoreV1Api(createConfiguration({
        baseServer: new ServerConfiguration(cluster.server, {}),
        authMethods: { default: config },
        promiseMiddleware: [{
          pre: async request => { request.setSignal(deadline); return request },
          post: async response => response
        }]
      })))
      // The signal ends the request alone, not what a kubeconfig may have done before it (exec plugins).
      return await Promise.race([answer, once(deadline, 'abort').then(() => { throw new Error('late') })])
    } catch (error) {
      if (deadline.aborted) {
        throw new Error(`Kubernetes has not answered within ${TIMEOUT_MS / 1_000} s`, { cause: error })
      }
      // Parsers quote what they cannot read, secrets included.
      if (error instanceof Error && /^(YAMLException|SyntaxError)$/.test(error.name)) {
        throw new Error(`${kubeconfig} or the answer of Kubernetes is malformed`)
      }
      if (!(error instanceof ApiException)) throw error
      if (error.code === expected) return undefined
      throw new Error(`Kubernetes answers ${error.code}: ${messageIn(error.body)}`, { cause: error })
    }
  }

  return {
    async list () {
      const query = { namespace: NAMESPACE, fieldSelector: `type=${SECRET_TYPE}` }
      const found = await call(async api => api.listNamespacedSecret(query))
      // A proxy's page, a login's redirect: an empty list would make every token wrong.
      if (found?.kind !== 'SecretList') throw new Error('the answer is not from Kubernetes')
      return found.items.map(fromKubernetes)
    },
    async create ({ name, data }) {
      const metadata = { name, namespace: NAMESPACE }
      const body = { apiVersion: 'v1', kind: 'Secret', type: SECRET_TYPE, metadata, stringData: { ...data } }
      // The client's classes are shapes without methods.
      // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment
      return await call(async api => api.createNamespacedSecret({ namespace: NAMESPACE, body }), 409) !== undefined
    },
    async remove (name) {
      return await call(async api => api.deleteNamespacedSecret({ namespace: NAMESPACE, name }), 404) !== undefined
    }
  }
}

function fromKubernetes ({ metadata, data = {} }: V1Secret): BootstrapSecret {
  return {
    name: metadata?.name ?? '',
    createdAt: metadata?.creationTimestamp?.toISOString() ?? '',
    data: Object.fromEntries(Object.entries(data).map(([key, value]) => [key, Buffer.from(value, 'base64').toString()]))
  }
}

/** Kubernetes' errors are Status objects, whose message says what was forbidden to whom. */
function messageIn (body: unknown): string {
  let status = body
  if (typeof body === 'string') try { status = JSON.parse(body) } catch { return body.slice(0, 200) }
  if (typeof status === 'object' && status !== null && 'message' in status) return String(status.message)
  return 'it does not say why'
}
