/**
 * Sends a request with each of our TLS clients, and prints the outcomes as JSON. It runs as a child process, so that
 * its environment affects no other test.
 *
 * Arguments: the server's URL, the URL of an HTTP proxy, a PEM CA, and a kubeconfig for the server.
 */
import { requestVerified } from '../../../src/api/client/http.ts'
import { connectKubernetes } from '../../../src/lib/kubernetes.ts'
import { fetchFile } from '../../../src/member/etcd/fetch-file.ts'

const [url = '', proxyUrl = '', ca = '', kubeconfig = ''] = process.argv.slice(2)

const CLIENTS: Readonly<Record<string, () => Promise<unknown>>> = {
  'join API': async () => requestVerified(new URL(url), ca, { signal: new AbortController().signal }),
  'Kubernetes': async () => connectKubernetes(kubeconfig, 600_000)(async api => api.listNamespace()),
  'download': async () => fetchFile(url, undefined, {}),
  'download through a proxy': async () => fetchFile(url, undefined, { HTTPS_PROXY: proxyUrl }),
  'connection to an HTTPS proxy': async () => fetchFile('https://releases.invalid', undefined, { HTTPS_PROXY: url })
}

const outcomes: Record<string, unknown> = {}
for (const [name, send] of Object.entries(CLIENTS)) {
  outcomes[name] = await send().then(() => 'accepted', (error: unknown) => (error as NodeJS.ErrnoException).code)
}
console.log(JSON.stringify(outcomes))
