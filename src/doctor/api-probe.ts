import { FOREIGN_RESPONDER_MESSAGES, identifyApi } from '../api/identify.ts'
import { resolvesElsewhere } from '../lib/dns.ts'
import { errorMessage } from '../lib/errors.ts'
import { urlHost } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import { readTextFile } from '../lib/text-file.ts'
import { MemberDir } from '../member/state/directory.ts'
import { readMemberFile } from '../member/state/member-file.ts'
import type { ServerFile } from '../server/server-file.ts'

/** Leaves an overloaded server time to respond. */
export const API_TIMEOUT_MS = 8_000

export type ApiProbeResult = Result<{
  /** The certificate that the API presented, in DER format. */
  cert: Buffer
  /** The CA that the certificate was verified against, in PEM format. */
  ca: Buffer
}>

/** Checks that Lockkeeper responds, using the same URL and CA as a joiner. A host behind NAT uses loopback. */
export async function probeApi (
  { url, localUrl, caFile, memberDir }: Pick<ServerFile, 'url' | 'localUrl' | 'caFile' | 'memberDir'>
): Promise<ApiProbeResult> {
  let ca: Buffer
  try {
    ca = Buffer.from(await readTextFile(caFile))
  } catch (error) {
    return { ok: false, message: `cannot read the CA certificate: ${errorMessage(error)}` }
  }
  const dir = memberDir === undefined ? undefined : new MemberDir(memberDir)
  const member = dir && await readMemberFile(dir).catch(() => undefined)
  const isOwnPublicUrl = member !== undefined && urlHost(url) === urlHost(member.peerUrl) &&
    await resolvesElsewhere(urlHost(url))
  const api = await reachApi(isOwnPublicUrl ? localUrl : url, ca)
  return api.ok ? { ok: true, cert: api.cert, ca } : api
}

/** Like {@link identifyApi}, but fails unless Lockkeeper responds. */
export async function reachApi (url: string, ca: string | Buffer): ReturnType<typeof identifyApi> {
  const api = await identifyApi(url, ca, API_TIMEOUT_MS)
  if (!api.ok || api.responder === 'lockkeeper') return api
  return { ok: false, message: FOREIGN_RESPONDER_MESSAGES[api.responder], hasResponded: true }
}
