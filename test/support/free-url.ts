import { findFreePort } from '../../src/member/etcd/free-port.ts'

/** Returns a loopback URL with an unused port, such as `http://127.0.0.1:40123`. */
export async function freeUrl (scheme: 'http' | 'https' = 'http'): Promise<string> {
  return `${scheme}://127.0.0.1:${await findFreePort()}`
}
