/** Reports the expiry of client certificates. These are only warnings, because a certificate may be out of use. */
import type { ClusterView } from '../../../admission/rules/types.ts'
import { formatDuration, formatExpiry } from '../../../lib/duration.ts'
import type { Store } from '../../../lib/etcd.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import { DEFAULT_CERT_TTL_MS } from '../../../pki/validity.ts'
import { createFinding } from '../findings.ts'
import type { Finding } from '../findings.ts'
import { ROTATION_RUNBOOK } from '../rotation.ts'
import { readClientRecords } from './records.ts'
import { assessExpiry, formatClient, listRetired, listUnrotated, sortByExpiry } from './rules.ts'
import type { ClientRecord } from './rules.ts'

const REFRESH_INTERVAL_MS = 2_000

export const READ_FAILURE_HINT = 'If etcd is unavailable, try again once it has recovered. If the key is malformed, ' +
  'see "Missing records" in docs/clients.md'

interface CaState extends Pick<ClusterView, 'stale'>, Partial<Pick<ClusterView, 'rotation'>> {
  /** The fingerprints of the CAs that the local member no longer uses. */
  readonly retiredCas?: readonly string[] | undefined
}

/** Returns a warning for each recorded certificate that is about to expire, has expired, or is from an old CA. */
export async function checkClientCertificates (
  store: Store, { stale, rotation = [], retiredCas = [] }: CaState, nowMs = Date.now()
): Promise<Finding[]> {
  const read = await readClientRecords(store)
  if (read.ok) {
    const records = sortByExpiry(read.records)
    const unrotated = rotation[0] === undefined
      ? listRetired(records, retiredCas, nowMs)
      : listUnrotated(records, rotation[0].ca, nowMs)
    return [...unrotated.map(diagnoseUnrotated), ...records.flatMap(record => diagnoseClient(record, nowMs))]
  }
  // The outage has a finding of its own.
  if (stale) return []
  const message = `Cannot check the client certificates: ${read.message}.`
  return [createFinding('CheckIncomplete', message, `${READ_FAILURE_HINT}.`)]
}

/**
 * Returns a function that lists the clients that a rotation of the CAs waits for. It never waits for etcd, so its
 * result is from an earlier call.
 */
export function trackUnrotatedClients (store: Store): (view: ClusterView) => readonly Finding[] {
  let findings: readonly Finding[] = []
  let dueAtMs = 0
  async function refresh (view: ClusterView): Promise<void> {
    dueAtMs = Infinity
    findings = (await checkClientCertificates(store, view)).filter(({ code }) => code === 'ClientNotReissued')
    dueAtMs = performance.now() + REFRESH_INTERVAL_MS
  }
  return view => {
    if (view.rotation.length === 0) return []
    if (performance.now() >= dueAtMs) void refresh(view)
    return findings
  }
}

function diagnoseUnrotated (record: ClientRecord): Finding {
  return createFinding(
    'ClientNotReissued',
    `The client ${formatClient(record)}, still depends on a replaced CA.`,
    'If you recognize it, and every member has taken part, run ' +
    `\`lockkeeper cert issue ${formatArgs(listIssueArgs(record))}\` on that host. See ${ROTATION_RUNBOOK}.`
  )
}

function diagnoseClient (record: ClientRecord, nowMs: number): Finding[] {
  const state = assessExpiry(record, nowMs)
  if (state === 'valid') return []
  const { name, host, directory, expiresAtMs } = record
  const expiry = formatExpiry(new Date(expiresAtMs).toISOString(), nowMs)
  const verb = state === 'expired' ? 'expired' : 'expires'
  const forgetArgs = [name, '--host', host, '--out', directory]
  return [createFinding(
    'ClientCertificateExpiring',
    `The certificate of the client ${name}, in ${directory} on ${host}, ${verb} on ${expiry}.`,
    'Check that you recognize it, because an etcd client can forge this record. If it is in use, run ' +
    `\`lockkeeper cert issue ${formatArgs(listIssueArgs(record))}\` on that host, and update any copies. ` +
    `Otherwise run \`lockkeeper cert forget ${formatArgs(forgetArgs)}\`. ` +
    'See "A client certificate is about to expire" in docs/runbooks.md.'
  )]
}

/** Repeats the original options. A client may stop working without them, as Patroni does with a common name. */
function listIssueArgs ({ name, directory, ttlMs, hasCommonName, endpoints }: ClientRecord): string[] {
  const args = [name, '--out', directory]
  if (ttlMs !== DEFAULT_CERT_TTL_MS) args.push('--ttl', formatDuration(ttlMs))
  if (!hasCommonName) args.push('--no-common-name')
  if (endpoints !== undefined) args.push('--endpoints', endpoints.join(','))
  return args
}

function formatArgs (args: readonly string[]): string {
  return args.map(quoteShellArg).join(' ')
}
