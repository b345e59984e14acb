/** Settings that a joiner has to share, read at a member's client port (the same from etcd 3.4 to 3.7). */
import type { EtcdSettings } from '../../admission/ports.ts'
import { parseFlags } from '../process/flags.ts'
import type { EtcdHttpClient } from './peer-port.ts'

/** A thousand joiners may ask at once. */
const GOOD_FOR_MS = 5_000
/** A member that did not say may only have been busy. */
const AGAIN_MS = 1_000

/** @param clientUrl the URL of a member that is known to be one */
export function createSettingsReader (web: EtcdHttpClient, clientUrl: () => string): (timeoutMs: number) => Promise<EtcdSettings> {
  let known: EtcdSettings = {}
  let reading: Promise<void> | undefined
  let staleAtMs = 0
  return async timeoutMs => {
    if (performance.now() >= staleAtMs) {
      reading ??= readSettings(web, clientUrl(), timeoutMs).then(settings => {
        reading = undefined
        const isSaid = settings.quotaBytes !== undefined
        if (isSaid) known = settings
        staleAtMs = performance.now() + (isSaid ? GOOD_FOR_MS : AGAIN_MS)
      })
      await reading
    }
    return known
  }
}

/** @returns nothing of what the member does not say: its times are known only if they are flags. Never rejects. */
async function readSettings (web: EtcdHttpClient, clientUrl: string, timeoutMs: number): Promise<EtcdSettings> {
  const [metrics, variables] = await Promise.all(['/metrics', '/debug/vars'].map(async path => {
    const answer = await web.get(clientUrl, path, timeoutMs)
    return typeof answer === 'object' ? answer.text : ''
  }))
  const flags = parseFlags(commandLineIn(variables ?? ''))
  return {
    quotaBytes: positive(/^etcd_server_quota_backend_bytes (\S+)$/m.exec(metrics ?? '')?.[1]),
    heartbeatMs: positive(flags.get('heartbeat-interval')),
    electionMs: positive(flags.get('election-timeout'))
  }
}

function commandLineIn (variables: string): readonly string[] {
  try {
    const { cmdline } = JSON.parse(variables) as { readonly cmdline?: unknown }
    return Array.isArray(cmdline) ? cmdline.map(String) : []
  } catch {
    return []
  }
}

function positive (text: string | undefined): number | undefined {
  const value = Number(text)
  return Number.isSafeInteger(value) && value > 0 ? value : undefined
}
