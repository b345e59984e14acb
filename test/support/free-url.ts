import { findFreePort } from '../../src/lib/free-port.ts'

/** `http://127.0.0.1:<free port>` */
export async function freeUrl (scheme: 'http' | 'https' = 'http'): Promise<string> {
  return `${scheme}://127.0.0.1:${await findFreePort()}`
}
