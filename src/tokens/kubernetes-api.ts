/** A minimal Kubernetes client for bootstrap token Secrets. */
import { once } from 'node:events'
import type { CoreV1Api, V1Secret } from '@kubernetes/client-node'
import { LockkeeperError } from '../lib/errors.ts'
import { droppedUser } from '../lib/privileges.ts'
import { SECRET_TYPE } from './bootstrap-secret.ts'
import type { BootstrapSecret } from './bootstrap-secret.ts'

const NAMESPACE = 'kube-system'
/** A healthy API server responds within milliseconds, and k0s allows only 10 s for a whole join attempt. */
const TIMEOUT_MS = 3_000

/** On failure, each method rejects with an error whose message can be shown to the operator. */
export interface SecretsClient {
  list: () => Promise<readonly BootstrapSecret[]>
  /** Creates a Secret. Returns false if it already exists. */
  create: (secret: Omit<BootstrapSecret, 'createdAt'>) => Promise<boolean>
  /** Deletes a Secret. Returns false if it does not exist. */
  remove: (name: string) => Promise<boolean>
}

/**
 * Creates a client for the bootstrap token Secrets in kube-system.
 * @param kubeconfig the path of the kubeconfig, reread on each call because k0s rotates its certificate on every start
 */
export function createSecretsClient (kubeconfig: string): SecretsClient {
  /** Runs one API call. Returns undefined if it fails with the HTTP status `ignoredStatus`. */
  async function call<T> (run: (api: CoreV1Api) => Promise<T>, ignoredStatus?: number): Promise<T | undefined> {
    // Imported lazily: loading takes half a second, and most servers do not use Kubernetes.
    const { ApiException, CoreV1Api, createConfiguration, KubeConfig, ServerConfiguration } =
      await import('./kubernetes-client.ts')
    const deadline = AbortSignal.timeout(TIMEOUT_MS)
    try {
      const config = new KubeConfig()
      config.loadFromFile(kubeconfig)
      const cluster = config.getCurrentCluster()
      if (cluster === null) throw new LockkeeperError(`${kubeconfig} has no current cluster`)
      // Even after privileges are dropped, a plugin would inherit root's environment and could inject input into
      // root's terminal (TIOCSTI).
      const [owner, user] = [droppedUser(), config.getCurrentUser()]
      if (owner !== undefined && (user?.exec !== undefined || user?.authProvider !== undefined)) {
        throw new LockkeeperError(`cannot run the credential plugin in ${kubeconfig} from a root session: ` +
          `user ${owner.name} controls ${owner.path}. Use a kubeconfig with a certificate or a token`)
      }
      const result = run(new CoreV1Api(createConfiguration({
        baseServer: new ServerConfiguration(cluster.server, {}),
        authMethods: { default: config },
        promiseMiddleware: [{
          pre: async request => { request.setSignal(deadline); return request },
          post: async response => response
        }]
      })))
      // The signal aborts only the HTTP request, not an exec credential plugin that runs before it.
      return await Promise.race([result, once(deadline, 'abort').then(() => { throw new Error('timed out') })])
    } catch (error) {
      if (deadline.aborted) {
        throw new LockkeeperError(`Kubernetes did not respond within ${TIMEOUT_MS / 1_000} s`, { cause: error })
      }
      // The cause is dropped because parser errors quote their input, which may contain secrets.
      if (error instanceof Error && /^(YAMLException|SyntaxError)$/.test(error.name)) {
        throw new LockkeeperError(`${kubeconfig} or the Kubernetes API response is malformed`)
      }
      if (!(error instanceof ApiException)) throw error
      if (error.code === ignoredStatus) return undefined
      const message = parseStatusMessage(error.body)
      throw new LockkeeperError(`Kubernetes returned ${error.code}: ${message}`, { cause: error })
    }
  }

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

/** Extracts the message from a Kubernetes Status object. A body that is not JSON is returned truncated. */
function parseStatusMessage (body: unknown): string {
  let status = body
  if (typeof body === 'string') try { status = JSON.parse(body) } catch { return body.slice(0, 200) }
  if (typeof status === 'object' && status !== null && 'message' in status) return String(status.message)
  return 'no error message'
}
