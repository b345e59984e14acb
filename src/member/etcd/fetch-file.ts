/** Downloads from outside the cluster. This is the only traffic that may use a proxy. */
import { EnvHttpProxyAgent, fetch } from 'undici'
import { listCauses } from '../../lib/errors.ts'

/**
 * Downloads a file into memory, and follows redirects. Honors HTTPS_PROXY, HTTP_PROXY and NO_PROXY, in either case.
 * @throws Error with the underlying cause as its message
 */
export async function fetchFile (url: string, signal?: AbortSignal, env = process.env): Promise<Buffer> {
  const exceptions = readVariable(env, 'NO_PROXY').split(/[\s,]+/)
  const dispatcher = new EnvHttpProxyAgent({
    httpProxy: readProxy(env, 'HTTP_PROXY'),
    httpsProxy: readProxy(env, 'HTTPS_PROXY'),
    // undici takes an asterisk as a wildcard only if it stands alone.
    noProxy: exceptions.includes('*') ? '*' : exceptions.join(','),
    // Proxies usually allow a tunnel only to port 443, so a plain HTTP request must not ask for one.
    proxyTunnel: false,
    // Node's default depends on NODE_TLS_REJECT_UNAUTHORIZED.
    requestTls: { rejectUnauthorized: true },
    proxyTls: { rejectUnauthorized: true }
  })
  try {
    const response = await fetch(url, { dispatcher, signal: signal ?? null })
    if (!response.ok) throw new Error(`status ${response.status}`)
    return Buffer.from(await response.arrayBuffer())
  } catch (error) {
    // fetch reports every network error as "fetch failed", with the details in its causes.
    throw listCauses(error).at(-1) ?? error
  } finally {
    await dispatcher.destroy()
  }
}

/** Returns a proxy's URL, or an empty string. As in curl and Go, the scheme is optional. */
function readProxy (env: NodeJS.ProcessEnv, name: string): string {
  const value = readVariable(env, name)
  if (value === '') return value
  const url = value.includes('://') ? value : `http://${value}`
  // The value may contain a password.
  if (!URL.canParse(url)) throw new Error(`${name} is not a valid URL`)
  return url
}

function readVariable (env: NodeJS.ProcessEnv, name: string): string {
  return [env[name], env[name.toLowerCase()]].find(value => value !== undefined && value !== '') ?? ''
}
