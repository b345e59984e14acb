/** Words the outcomes of a request to bootstrap. */
import type { Settings } from '../../config/settings.ts'
import type { ErrorCode } from '../../lib/error-codes.ts'
import { FOREIGN_ETCD_HINT, rejoinHint } from '../remedies.ts'
import type { Remedies } from '../remedies.ts'
import { MemberDir } from '../state/directory.ts'
import type { BootstrapRefusal, HostEvidence, MemberDirEvidence } from './rules.ts'

interface Explanation {
  readonly finding: string
  /** How to return to the existing cluster, as a sentence. */
  readonly remediation: string
  /** The step that removes this evidence. Undefined for another tool's data, which must stay. */
  readonly removal?: string
}

/** Returns the error code of a refusal. `ExistingCluster` means that the cluster is known to be running. */
export function refusalCode ({ evidence }: BootstrapRefusal<HostEvidence>): ErrorCode {
  if (evidence.some(({ kind }) => kind === 'former-peers' || kind === 'running-server')) return 'ExistingCluster'
  return evidence.some(({ kind }) => kind === 'foreign-data') ? 'ForeignDataFound' : 'PreviousClusterFound'
}

/** Words the remedies in a refusal. */
export interface BootstrapRemedies {
  /** For the member that was to be created. */
  readonly remedies: Remedies
  /** For a member that was found, which may belong to another platform. */
  readonly remediesFor: (memberDir: MemberDir) => Remedies
}

/** Explains a refusal: all that was found, how to return to the cluster, and how to start over. */
export function describeRefusal ({ evidence }: BootstrapRefusal<HostEvidence>, wording: BootstrapRemedies): string {
  const explanations = evidence.map(item => explain(item, wording))
  const findings = explanations.map(({ finding }) => finding).join('; ')
  const removals = explanations.map(({ removal }) => removal)
  const startOver = removals.includes(undefined)
    ? `A new cluster cannot take its place. ${FOREIGN_ETCD_HINT}`
    : `To bootstrap a new cluster instead, ${removals.join(', and ')}. ` +
      'Do this only if the old cluster is permanently gone'
  return `${findings}. ${explain(evidence[0], wording).remediation}. ${startOver}`
}

function rejoin (remedies: Remedies, options?: string): string {
  return `To rejoin, run \`lockkeeper token create\` on another node. Then, on this one, ${remedies.join(options)}`
}

/** Explains what was found in a member directory. */
function explainMemberDir (evidence: MemberDirEvidence, remedies: Remedies): Explanation {
  switch (evidence.kind) {
    case 'member':
      return {
        finding: `this host already has a member in ${evidence.dir}`,
        remediation: `To start it, ${remedies.start}`,
        removal: `move ${evidence.dir} aside`
      }
    case 'member-left':
      return {
        finding: `member ${evidence.node} left an existing cluster`,
        remediation: rejoinHint(evidence.memberId, remedies),
        removal: `move ${evidence.dir} aside`
      }
    case 'state-without-data':
      return {
        finding: `the member in ${evidence.dir} has lost its data, or has not finished joining`,
        remediation: rejoin(remedies),
        removal: `move ${evidence.dir} aside`
      }
    case 'data-without-state':
      return {
        finding: `${evidence.dir} has etcd data, but no usable member.json`,
        remediation: `Restore that file. To recover it from the data instead, ${remedies.start}`,
        removal: `move ${evidence.dir} aside`
      }
    case 'locked':
      return {
        finding: `another process is creating a member in ${evidence.dir}`,
        remediation: 'Wait for it to finish',
        removal: 'stop that process'
      }
  }
}

function explain (evidence: HostEvidence, { remedies, remediesFor }: BootstrapRemedies): Explanation {
  switch (evidence.kind) {
    case 'served-member':
      return {
        finding: `a server on this host has served the member in ${evidence.memberDir}`,
        remediation: rejoin(remedies),
        removal: `move everything out of ${evidence.dir}`
      }
    case 'served-etcd':
      return {
        finding: `this host has served an existing cluster at ${evidence.endpoints.join(', ') || 'an unknown address'}`,
        remediation: 'To serve it again, run `lockkeeper serve` with --etcd-endpoints and the other original options',
        removal: `move everything out of ${evidence.dir}`
      }
    case 'foreign-data':
      return {
        finding: `${evidence.dir} has the data of an etcd that Lockkeeper did not run`,
        remediation: 'To add members to that etcd, attach to it with `lockkeeper serve --etcd-endpoints`'
      }
    case 'package-data':
      return {
        finding: `${evidence.dir} has the data of a member that the etcd package ran`,
        remediation: 'To keep that member, see docs/existing-etcd.md'
      }
    case 'service-installed':
      return {
        finding: 'etcd.service is already installed',
        remediation: `${rejoin(remedies)}, with --data-dir if the data was moved`,
        removal: evidence.removal
      }
    case 'service-token':
      return {
        finding: `${evidence.path} holds the token of an earlier join`,
        remediation: rejoin(remedies),
        removal: `move ${evidence.path} aside`
      }
    case 'running-server':
      return {
        finding: `a cluster with this CA is running at ${evidence.url}`,
        remediation: rejoin(remedies),
        removal: 'stop that cluster\'s members and servers if Lockkeeper runs them, or else use another CA and URL'
      }
    case 'former-peers':
      return {
        finding: `an existing cluster (members at ${evidence.addresses.join(', ')}) expects this host as a member`,
        remediation: `${rejoin(remedies, `--name ${evidence.node} --peer-url ${evidence.peerUrl}`)}. ` +
          'If its member had another name, use that',
        removal: 'stop those members if Lockkeeper runs them, or else choose another port with --peer-url'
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
