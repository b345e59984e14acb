/** Determines the members' etcd versions, also where neither their client ports nor their peer ports reveal them. */
import type { Prober } from '../../admission/ports.ts'
import { hasData } from '../../admission/rules/observe.ts'
import type { Probe } from '../../admission/rules/types.ts'
import { isPending, memberId } from '../../lib/etcd.ts'
import type { EtcdResult, MemberId } from '../../lib/etcd.ts'
import { parseVersion, peersSupportLearners, requiresAllVoters, supportsLearners } from '../version.ts'
import type { MemberClients } from './member-clients.ts'
import type { StatusReply } from './status.ts'

/** Returns the fields of a probe that follow from the version that a member has reported. */
export function describeVersion (text = ''): Pick<Probe, 'version' | 'supportsLearners' | 'requiresAllVoters'> {
  // The version is printed to terminals.
  const version = parseVersion(text) === undefined ? undefined : text
  return { version, supportsLearners: supportsLearners(text), requiresAllVoters: requiresAllVoters(text) }
}

/** Wraps a probe function, and adds what the endpoint and the other voters show about hidden versions. */
export function withHiddenVersions (probe: Prober['probe'], { endpointStatus }: MemberClients): Prober['probe'] {
  let isFirstRound = true
  let hasSeenHiddenVersion = false
  // This is kept, because a later round may not include the voter that implied it.
  let isLearnerSupportImplied = false
  return async (list, timeoutMs, mode) => {
    // The request overlaps with the probes, which would expire during a further round trip.
    const earlyStatus = isFirstRound || hasSeenHiddenVersion ? endpointStatus(timeoutMs) : undefined
    isFirstRound = false
    const probes = new Map(await probe(list, timeoutMs, mode))
    const listVoterProbes = (): Probe[] => {
      return list.members.filter(member => !isPending(member)).flatMap(({ id }) => probes.get(id) ?? [])
    }
    if (listVoterProbes().some(voter => hasData(voter) && voter.version === undefined)) {
      hasSeenHiddenVersion = true
      addEndpointVersion(probes, await (earlyStatus ?? endpointStatus(timeoutMs)))
    }
    isLearnerSupportImplied ||= listVoterProbes().some(({ version = '' }) => peersSupportLearners(version))
    return isLearnerSupportImplied ? assumeLearnerSupport(probes) : probes
  }
}

/** Adds the version of the member that the endpoint leads to. Behind a load balancer, nothing else may reveal it. */
function addEndpointVersion (probes: Map<MemberId, Probe>, status: EtcdResult<StatusReply>): void {
  if (!status.ok) return
  const id = memberId(status.value.header.member_id)
  const probe = probes.get(id)
  if (probe !== undefined) probes.set(id, { ...probe, ...describeVersion(status.value.version) })
}

/** Marks the members whose version is unknown as supporting learners. */
function assumeLearnerSupport (probes: ReadonlyMap<MemberId, Probe>): Map<MemberId, Probe> {
  return new Map([...probes].map(([id, probe]) => [id, { ...probe, supportsLearners: probe.supportsLearners ?? true }]))
}
