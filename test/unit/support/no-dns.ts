import dns from 'node:dns'
import { isIP } from 'node:net'
import type { Test } from 'tap'
import type { LookupFailure } from '../../../src/lib/dial.ts'

/**
 * Makes every host name but `localhost` unknown to sockets until the test ends. A real name server may take seconds to
 * say so, or may know a short name such as `m1`.
 */
export function disableDns (t: Test, failure: LookupFailure = 'not-found'): void {
  const { lookup } = dns
  t.capture(dns, 'lookup', (host: string, ...args: unknown[]) => {
    if (host === 'localhost' || isIP(host) !== 0) {
      Reflect.apply(lookup, dns, [host, ...args])
      return
    }
    if (failure === 'timeout') return
    const code = failure === 'failed' ? 'EAI_AGAIN' : 'ENOTFOUND'
    const callback = args.at(-1) as (error: Error) => void
    process.nextTick(callback, Object.assign(new Error(`getaddrinfo ${code} ${host}`), { code }))
  })
}
