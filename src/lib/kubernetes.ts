/** Calls the Kubernetes API with a timeout, and with errors that are safe to show. */
import { once } from 'node:events'
import type { Agent } from 'node:https'
import { dirname } from 'node:path'
import type { AppsV1Api, CoreV1Api, CustomObjectsApi } from '@kubernetes/client-node'
import { listCauses, LockkeeperError } from './errors.ts'
import { droppedUser } from './privileges.ts'
import { readTextFile } from './text-file.ts'

/** A healthy API server responds within milliseconds, and k0s allows only 10 s for a whole join attempt. */
const DEFAULT_TIMEOUT_MS = 3_000

/** Runs one API call. Returns undefined if it fails with the HTTP status `ignoredStatus`. */
export type KubernetesCall = <T>(
  run: (core: CoreV1Api, apps: AppsV1Api, custom: CustomObjectsApi) => Promise<T>, ignoredStatus?: number
) => Promise<T | undefined>

/**
 * Creates a function that calls the Kubernetes API.
 * @param kubeconfig the path of the kubeconfig, reread on each call because k0s rotates its certificate on every start.
 *   Default: the service account of this pod
 */
export function connectKubernetes (kubeconfig?: string, timeoutMs = DEFAULT_TIMEOUT_MS): KubernetesCall {
  return async (run, ignoredStatus) => {
    // Imported lazily: loading takes half a second, and most servers do not use Kubernetes.
    const {
      ApiException, AppsV1Api, CoreV1Api, createConfiguration, CustomObjectsApi, KubeConfig, ServerConfiguration
    } = await import('./kubernetes-client.ts')
    const deadline = AbortSignal.timeout(timeoutMs)
    const source = kubeconfig ?? 'the service account'
    try {
      const config = new KubeConfig()
      if (kubeconfig === undefined) {
        config.loadFromCluster()
      } else {
        config.loadFromString(await readTextFile(kubeconfig))
        config.makePathsAbsolute(dirname(kubeconfig))
      }
      const cluster = config.getCurrentCluster()
      if (cluster === null) throw new LockkeeperError(`${source} has no current cluster`)
      // Even after privileges are dropped, a plugin would inherit root's environment and could inject input into
      // root's terminal (TIOCSTI).
      const owner = droppedUser()
      const user = config.getCurrentUser()
      if (owner !== undefined && (user?.exec !== undefined || user?.authProvider !== undefined)) {
        throw new LockkeeperError(`cannot run the credential plugin in ${source} from a root session: user ` +
          `${owner.name} controls ${owner.path}`, { hint: 'Use a kubeconfig with a certificate or a token' })
      }
      const configuration = createConfiguration({
        baseServer: new ServerConfiguration(cluster.server, {}),
        authMethods: { default: config },
        promiseMiddleware: [{
          async pre (request) {
            request.setSignal(deadline)
            // The library leaves this to Node's default, which depends on NODE_TLS_REJECT_UNAUTHORIZED.
            const { options } = request.getAgent() as Agent
            options.rejectUnauthorized = !cluster.skipTLSVerify
            return request
          },
          post: async response => response
        }]
      })
      const custom = new CustomObjectsApi(configuration)
      const result = run(new CoreV1Api(configuration), new AppsV1Api(configuration), custom)
      // The signal aborts only the HTTP request, not an exec credential plugin that runs before it.
      return await Promise.race([result, once(deadline, 'abort').then(() => { throw new Error('timed out') })])
    } catch (error) {
      if (deadline.aborted) {
        throw new LockkeeperError(`Kubernetes did not respond within ${timeoutMs / 1_000} s`, { cause: error })
      }
      // The cause is dropped because parser errors quote their input, which may contain secrets.
      if (error instanceof Error && /^(YAMLException|SyntaxError)$/.test(error.name)) {
        throw new LockkeeperError(`${source} or the Kubernetes API response is malformed`)
      }
      if (!(error instanceof ApiException)) throw error
      if (error.code === ignoredStatus) return undefined
      const message = parseStatusMessage(error.body)
      throw new LockkeeperError(`Kubernetes returned ${error.code}: ${message}`, { cause: error })
    }
  }
}

/** Reports whether an error, or one of its causes, is the API's rejection of our credentials or permissions. */
export function isAccessDenied (error: unknown): boolean {
  return listCauses(error).some(cause => 'code' in cause && (cause.code === 401 || cause.code === 403))
}

/** Decodes the `data` of a Secret. */
export function decodeSecretData (data: Readonly<Record<string, string>> = {}): Record<string, string> {
  return Object.fromEntries(Object.entries(data).map(([key, value]) => [key, Buffer.from(value, 'base64').toString()]))
}

/** Extracts the message from a Kubernetes Status object. A body that is not JSON is returned truncated. */
function parseStatusMessage (body: unknown): string {
  let status = body
  if (typeof body === 'string') try { status = JSON.parse(body) } catch { return body.slice(0, 200) }
  if (typeof status === 'object' && status !== null && 'message' in status) return String(status.message)
  return 'no error message'
}
