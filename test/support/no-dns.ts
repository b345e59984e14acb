import dns from 'node:dns'
import { isIP } from 'node:net'
import type { Test } from 'tap'

/**
 * Makes every host name but `localhost` unknown to sockets until the test ends. A real name server may take seconds to
 * say so, or may know a short name such as `m1`.
 */
export function disableDns (t: Test): void {
  const { lookup } = dns
  t.capture(dns, 'lookup', (host: string, ...args: unknown[]) => {
    if (host === 'localhost' || isIP(host) !== 0) {
      Reflect.apply(lookup, dns, [host, ...args])
      return
    }
    const callback = args.at(-1) as (error: Error) => void
    process.nextTick(callback, Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND' }))
  })
}
