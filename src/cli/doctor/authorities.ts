/** Checks when the CAs expire, and whether the members have loaded renewed ones. */
import { X509Certificate } from 'node:crypto'
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import { readFlagReports } from '../../admission/state/stored-settings.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { hexId } from '../../lib/etcd.ts'
import { CA_EXPIRY_FIELD, describeCaExpiry, readMemberCas } from '../../member/certificates/authorities.ts'
import type { Platform } from '../../member/platform.ts'
import { findIssuer } from '../../pki/authority.ts'
import { isCaRenewalDue, isRenewalOverdue, readValidity } from '../../pki/validity.ts'
import type { DoctorContext } from './context.ts'
import type { ApiProbeResult } from './join-api.ts'

const RENEW_OWN = 'Run `lockkeeper cert renew-ca`. For a CA that came from --pki-dir, add that option with the ' +
  'renewed one. See "A CA is about to expire" in docs/runbooks.md.'
const RENEW_ELSEWHERE = 'Renew it with the tool that created it, and restart etcd and the servers. No certificate ' +
  'outlives it.'
/** Once an old CA is this close to its expiry, a member that has not restarted is an error. */
const RESTART_OVERDUE_MS = 30 * 24 * 3_600_000

/** A CA in PEM, with its role. */
interface NamedCa {
  readonly name: string
  readonly cert: string
}

/** The earliest expiry among the CAs that a member has loaded, in milliseconds since the epoch. */
interface LoadedCas {
  readonly member: string
  readonly expiryMs: number
}

/** Checks the CAs of the local member, or else those that verify etcd and the local server. */
export async function checkCas (
  cluster: DoctorContext, view: ClusterView | undefined, platform: Platform | undefined, api: ApiProbeResult | undefined
): Promise<Finding[]> {
  const nowMs = Date.now()
  if (cluster.node?.standalone !== true || platform === undefined) {
    return diagnoseCas(listTrustedCas(cluster, api), nowMs, RENEW_ELSEWHERE)
  }
  const cas = await readMemberCas(platform.memberDir)
  // A rotation restarts every member in its own time.
  const loaded = view === undefined || view.rotation.length > 0 ? [] : await readLoadedCas(cluster, view)
  return [...diagnoseCas(cas, nowMs, RENEW_OWN), ...diagnoseLoadedCas(cas, loaded, nowMs, platform.remedies)]
}

function listTrustedCas ({ credentials: { ca, cert } }: DoctorContext, api: ApiProbeResult | undefined): NamedCa[] {
  const etcdCa = ca === undefined || cert === undefined ? undefined : findIssuer(String(cert), String(ca))
  const apiCa = api?.ok === true ? new X509Certificate(api.ca) : undefined
  const cas: NamedCa[] = []
  if (etcdCa !== undefined) cas.push({ name: 'etcd CA', cert: etcdCa })
  // Joiners may also trust the API's own certificate, which has a finding of its own.
  if (apiCa?.ca === true && String(apiCa) !== etcdCa) cas.push({ name: 'CA of the join API', cert: String(apiCa) })
  return cas
}

async function readLoadedCas ({ deps }: DoctorContext, { members }: ClusterView): Promise<LoadedCas[]> {
  const reports = await readFlagReports(deps.store, members.map(({ id }) => hexId(id)))
  if (!reports.ok) return []
  return members.flatMap(member => {
    const expiryMs = Date.parse(reports.value.get(hexId(member.id))?.[CA_EXPIRY_FIELD] ?? '')
    return Number.isNaN(expiryMs) ? [] : { member: formatMember(member), expiryMs }
  })
}

/** Reports the CAs that have expired, or that an operator should renew. */
export function diagnoseCas (cas: readonly NamedCa[], nowMs: number, remediation: string): Finding[] {
  return cas.filter(({ cert }) => isCaRenewalDue(readValidity(cert), nowMs)).map(ca => {
    const severity = isRenewalOverdue(readValidity(ca.cert), nowMs) ? 'error' : 'warning'
    return createFinding('CaExpiring', `The ${describeCaExpiry(ca, nowMs)}.`, remediation, severity)
  })
}

/** Reports the members that last started with an older version of a CA than this node has. */
export function diagnoseLoadedCas (
  cas: readonly NamedCa[], loaded: readonly LoadedCas[], nowMs: number,
  { restartMembers }: Pick<Platform['remedies'], 'restartMembers'>
): Finding[] {
  const ownExpiryMs = Math.min(...cas.map(({ cert }) => readValidity(cert).notAfterMs))
  return loaded.filter(({ expiryMs }) => expiryMs < ownExpiryMs).map(({ member, expiryMs }) => {
    const severity = expiryMs - nowMs < RESTART_OVERDUE_MS ? 'error' : 'warning'
    const expiry = formatExpiry(new Date(expiryMs).toISOString(), nowMs)
    return createFinding('CaNotLoaded',
      `${member} has not loaded the renewed CA, and its old one is valid until ${expiry}.`,
      `Run \`lockkeeper member sync\` on it. Then ${restartMembers}.`, severity)
  })
}
