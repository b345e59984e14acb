/**
 * Detects a join token of another cluster on a controller that has data. k0s ignores such a token silently.
 * Nothing is detected if both clusters have the same CA, or if k0sctl has overwritten the token file.
 */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { urlHost } from '../../lib/net.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { isSameCa } from '../../pki/authority.ts'
import { parseBundle } from '../../pki/pem.ts'
import { readCaCert } from '../../server/k0s/controllers.ts'
import { predictDataPaths, readJoinToken } from '../../server/k0s/launch.ts'
import type { JoinTokenState } from '../../server/k0s/record-rules.ts'
import { readK0sUnit } from '../../server/k0s/unit.ts'

/** Returns a warning if k0s has etcd data, and a token for another CA than `hostCa`, which is in PEM format. */
export function diagnoseToken (token: JoinTokenState, hasData: boolean, hostCa = ''): Finding | undefined {
  if (token.kind !== 'usable' || !hasData) return undefined
  const tokenCas = parseBundle(token.ca)
  const areCasKnown = tokenCas.length > 0 && parseBundle(hostCa).length > 0
  if (!areCasKnown || tokenCas.some(ca => isSameCa(ca.toString(), hostCa))) return undefined
  const message = `The join token in ${token.source} is for the cluster at ${urlHost(token.server)}, whose CA this ` +
    'controller does not have. k0s ignores the token, because this controller already has etcd data.'
  return createFinding('K0sTokenIgnored', message)
}

/** Applies {@link diagnoseToken} to k0s's unit. Usually only root can read the token. Never rejects. */
export async function checkK0sToken (): Promise<Finding | undefined> {
  try {
    const unit = await readK0sUnit()
    if (unit === undefined) return undefined
    const next = await predictDataPaths(unit)
    if (!next.ok || next.paths === undefined) return undefined
    const { k0sDir, etcdDir, walDir } = next.paths
    return diagnoseToken(await readJoinToken(unit), hasWal(etcdDir, walDir), await readCaCert(k0sDir))
  } catch {
    // An unreadable unit or data directory is no evidence of another cluster.
    return undefined
  }
}
