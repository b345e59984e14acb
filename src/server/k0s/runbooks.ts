/** The remedies that differ on k0s, most of which lead to a procedure in docs/k0s-runbooks.md. */
import type { FindingCode } from '../../api/schemas/finding-codes.ts'
import type { Finding } from '../../api/status/findings.ts'
import { K0S_SERVICE } from './unit.ts'

export const QUORUM_RUNBOOK = '"Quorum is lost" in docs/k0s-runbooks.md'
export const REJOIN_RUNBOOK = '"Rejoin a controller" in docs/k0s-runbooks.md'
export const LOST_QUORUM_HINT =
  `If a majority of the voters is permanently lost or has never started, see ${QUORUM_RUNBOOK}`

const SPLIT_RUNBOOK = '"The cluster has split" in docs/k0s-runbooks.md'

export const CHECK_JOURNALS = `Check \`journalctl -u ${K0S_SERVICE}\` and \`journalctl -u lockkeeper\``

const HINTS: Readonly<Partial<Record<FindingCode, string>>> = {
  EtcdUnavailable: `${LOST_QUORUM_HINT}.`,
  ForeignMember: `See ${SPLIT_RUNBOOK}.`,
  PeerUrlUnreachable:
    'If its address has changed, see "A controller has a new address" in docs/k0s-runbooks.md instead.',
  SingleVoter: 'If another controller runs an etcd that is not listed here, as after two restores of one backup, ' +
    `see ${SPLIT_RUNBOOK}.`,
  SplitBrain: `See ${SPLIT_RUNBOOK}.`
}

/** Extends the remedy of a finding on a k0s controller, if docs/k0s-runbooks.md has a procedure for it. */
export function addK0sHint (finding: Finding): Finding {
  const hint = HINTS[finding.code]
  return hint === undefined ? finding : { ...finding, remediation: `${finding.remediation} ${hint}` }
}

/**
 * Returns the remedy for a server on k0s whose URL does not respond. A server reads k0s's URL only when it starts.
 * @param k0sUrl the URL in the tokens that k0s creates now, if it is known
 */
export function adviseOnK0sUrl (serverUrl: string, k0sUrl: string | undefined): string {
  if (k0sUrl === undefined || k0sUrl === serverUrl) {
    return 'Tokens point to this URL. Check spec.api.externalAddress and spec.api.address in the k0s configuration, ' +
      'and that every controller behind that address runs Lockkeeper.'
  }
  return `k0s now uses ${k0sUrl}, but the server has kept the URL that it started with. Run ` +
    '`systemctl restart lockkeeper`. If /etc/lockkeeper/server.yaml sets external-url, first correct or remove that.'
}
