/** Words the outcomes of a request to bootstrap. */
import type { Settings } from '../../config/settings.ts'
import type { ErrorCode } from '../../lib/error-codes.ts'
import type { Message } from '../../lib/message.ts'
import { rejoinHint } from '../../member/remedies.ts'
import type { Remedies } from '../../member/remedies.ts'
import { MemberDir } from '../../member/state/directory.ts'
import type { BootstrapRefusal, HostEvidence, MemberDirEvidence } from './rules.ts'

interface Explanation {
  readonly finding: string
  /** How to return to the existing cluster, as a sentence. */
  readonly remediation: string
}

/** Returns the error code of a refusal. `ExistingCluster` means that the cluster is known to be running. */
export function refusalCode ({ evidence }: BootstrapRefusal<HostEvidence>): ErrorCode {
  const liveKinds: ReadonlyArray<HostEvidence['kind']> = ['former-peers', 'running-server', 'other-founder']
  if (evidence.some(({ kind }) => liveKinds.includes(kind))) return 'ExistingCluster'
  return evidence.some(({ kind }) => kind === 'foreign-data') ? 'ForeignDataFound' : 'PreviousClusterFound'
}

/** Words the remedies in a refusal. */
export interface BootstrapRemedies {
  /** For the member that was to be created. */
  readonly remedies: Remedies
  /** For a member that was found, which may belong to another platform. */
  readonly remediesFor: (memberDir: MemberDir) => Remedies
}

/** Explains a refusal: all that was found, and how to return to the cluster. */
export function describeRefusal ({ evidence }: BootstrapRefusal<HostEvidence>, wording: BootstrapRemedies): Message {
  const [first, ...others] = evidence
  const { finding, remediation } = explain(first, wording)
  const hasForeignData = evidence.some(({ kind }) => kind === 'foreign-data' || kind === 'package-data')
  return {
    summary: finding,
    evidence: others.map(item => `Also, ${explain(item, wording).finding}`),
    hint: remediation,
    // Starting over would delete another tool's data.
    runbook: hasForeignData ? '"Beside another etcd" in docs/existing-etcd.md' : '"Start over" in docs/cluster.md'
  }
}

function rejoin (remedies: Remedies, options?: string): string {
  return `To rejoin, ${remedies.join(options)} with a token from \`lockkeeper token create\` on another node`
}

/** Explains what was found in a member directory. */
function explainMemberDir (evidence: MemberDirEvidence, remedies: Remedies): Explanation {
  switch (evidence.kind) {
    case 'member':
      return {
        finding: `this host already has a member in ${evidence.dir}`,
        remediation: `To start it, ${remedies.start}`
      }
    case 'member-left':
      return {
        finding: `member ${evidence.node} left an existing cluster`,
        remediation: rejoinHint(evidence.memberId, remedies)
      }
    case 'state-without-data':
      return {
        finding: `the member in ${evidence.dir} has lost its data, or has not finished joining`,
        remediation: rejoin(remedies)
      }
    case 'data-without-state':
      return {
        finding: `${evidence.dir} has etcd data, but no usable member.json`,
        remediation: `Restore that file. To recover it from the data instead, ${remedies.start}`
      }
    case 'locked':
      return {
        finding: `another process is creating a member in ${evidence.dir}`,
        remediation: 'Wait for it to finish'
      }
  }
}

function explain (evidence: HostEvidence, { remedies, remediesFor }: BootstrapRemedies): Explanation {
  switch (evidence.kind) {
    case 'served-member':
      return {
        finding: `a server on this host has served the member in ${evidence.memberDir}`,
        remediation: rejoin(remedies)
      }
    case 'served-etcd':
      return {
        finding: `this host has served an existing cluster at ${evidence.endpoints.join(', ') || 'an unknown address'}`,
        remediation: 'To serve it again, run `lockkeeper serve` with --etcd-endpoints and the other original options'
      }
    case 'foreign-data':
      return {
        finding: `${evidence.dir} has the data of an etcd that Lockkeeper did not run`,
        remediation: 'Leave that etcd as it is. To add members to it, attach with `lockkeeper serve --etcd-endpoints`'
      }
    case 'package-data':
      return {
        finding: `${evidence.dir} has the data of a member that the etcd package ran`,
        remediation: 'To keep that member, see docs/existing-etcd.md'
      }
    case 'service-installed':
      return {
        finding: 'etcd.service is already installed',
        remediation: `${rejoin(remedies)}, with --data-dir if the data was moved`
      }
    case 'service-token':
      return {
        finding: `${evidence.path} holds the token of an earlier join`,
        remediation: rejoin(remedies)
      }
    case 'running-server':
      return {
        finding: `a cluster with this CA is running at ${evidence.url}`,
        remediation: rejoin(remedies)
      }
    case 'other-founder':
      return {
        finding: `${evidence.host} is about to create a cluster with this CA`,
        remediation: 'To give every host the same command, use --bootstrap-expect (docs/autoscaling.md)'
      }
    case 'former-peers':
      return {
        finding: `an existing cluster (members at ${evidence.addresses.join(', ')}) expects this host as a member`,
        remediation: rejoin(remedies, `--name ${evidence.node} --peer-url ${evidence.peerUrl}`)
      }
    default:
      return explainMemberDir(evidence, remediesFor(new MemberDir(evidence.dir)))
  }
}

/** Returns a warning if an existing cluster's settings differ from those that were given for a new one. */
export function describeIgnoredSettings (given: Settings, current: Settings): string | undefined {
  const currentValues = new Map(Object.entries(current))
  const ignored = Object.entries(given).filter(([name, value]) => currentValues.get(name) !== value)
  if (ignored.length === 0) return undefined
  const assignments = ignored.map(([name, value]) => `${name}=${value}`).join(' ')
  return `the cluster keeps its settings. To change them, run \`lockkeeper settings set ${assignments}\``
}
