/**
 * Determines the protection of every k0s controller. Only a controller's own host can see k0s's flags, so each server
 * publishes its result in its replica registration. Controllers without a registration are probed over the network.
 */
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { identifyApi } from '../../api/client/identify.ts'
import type { Responder } from '../../api/client/identify.ts'
import { PROTECTION_REASONS } from '../../api/schemas/schemas.ts'
import type { ControllerProtection, ProtectionReason, ProtectionStatus } from '../../api/schemas/schemas.ts'
import { UsageError } from '../../lib/errors.ts'
import { hexId, isPending } from '../../lib/etcd.ts'
import { formatUrl, listHosts } from '../../lib/net.ts'
import { readFileIfExists } from '../../pki/files.ts'
import type { K0sAttachment } from '../server-file.ts'
import { readCaState } from './cluster-ca.ts'
import { isJoinApiEnabled } from './command.ts'
import { DEFAULT_API_PORT, readK0sConfig } from './config.ts'
import type { K0sConfig } from './config.ts'
import { assessNextStart } from './launch.ts'
import { findLocalMember } from './local-member.ts'
import { assessLocalController, toProtectionState } from './protection.ts'
import type { LocalFacts } from './protection.ts'
import { GUARD_DIR, readStartRecord } from './record.ts'
import { readRunningCommand } from './status.ts'
import { readK0sUnit, readLoadedUnit } from './unit.ts'

/** Identifies the servers on a host's join API ports. */
type HostProbe = (host: string) => Promise<Responder[]>

/** Inspects the local controller and, if there is a view, the other controllers. */
export async function surveyControllers (
  attachment: K0sAttachment,
  view: ClusterView | undefined,
  { isServerRunning, identity }: Pick<LocalFacts, 'isServerRunning' | 'identity'>
): Promise<ProtectionStatus> {
  const config = await readK0sConfig().catch((error: unknown) => {
    // A broken configuration must not hide the state of the other controllers.
    if (error instanceof UsageError) return undefined
    throw error
  })
  const probe = createHostProbe(attachment, config ?? attachment)
  if (config === undefined) return surveyMembers(view, isServerRunning ? 'ConfigUnknown' : 'ServerDown', probe)
  const [runningCommand, unit, ca, record] = await Promise.all([
    readRunningCommand(config),
    readK0sUnit(),
    readCaState(attachment, config.clientCaFile),
    readStartRecord(GUARD_DIR)
  ])
  const mayBeServing = runningCommand === undefined || isJoinApiEnabled(runningCommand)
  const isBuiltInApiServing = mayBeServing && (await probe(config.bindAddress ?? '127.0.0.1')).includes('k0s')
  const reason = assessLocalController(attachment, {
    config,
    runningCommand,
    unit,
    loadedUnit: unit && await readLoadedUnit(unit),
    nextStart: unit === undefined ? 'unknown' : await assessNextStart(unit, config),
    isVoterRecorded: record?.role === 'voter',
    identity,
    ca,
    isBuiltInApiServing,
    isServerRunning
  })
  return surveyMembers(view, reason, probe)
}

/** Combines the result for the local controller with the other servers' registrations, and probes the remainder. */
export async function surveyMembers (
  view: ClusterView | undefined, localReason: ProtectionReason, probe: HostProbe
): Promise<ProtectionStatus> {
  // Without quorum, registrations are neither updated nor expired.
  const replicas = view?.stale === false ? view.replicas : []
  async function assess (member: ObservedMember): Promise<ProtectionReason> {
    // A crashed server stays registered until its lease expires, so a member can have several registrations.
    const reports = replicas.filter(({ memberId }) => memberId === member.id).map(({ protection }) => protection)
    const reported = PROTECTION_REASONS.find(reason => reports.includes(reason))
    if (reported !== undefined && member.alive) return reported
    const [host] = listHosts(member.peerUrls)
    const responders = host === undefined ? [] : await probe(host)
    if (responders.includes('k0s')) return 'BuiltInApiServing'
    return responders.includes('lockkeeper') ? 'K0sStatusUnknown' : 'NoJoinApi'
  }
  const local = view && findLocalMember(view)
  // k0s starts its join API only after its member has become a voter.
  const others = (view?.members ?? []).filter(member => member !== local && !isPending(member))
  const assessed = await Promise.all(others.map(async member => toController(member, await assess(member))))
  return { controllers: [toController(local, localReason), ...assessed] }
}

function toController (member: ObservedMember | undefined, reason: ProtectionReason): ControllerProtection {
  const id = member === undefined ? null : hexId(member.id)
  return { id, name: member?.name ?? hostname(), state: toProtectionState(reason), reason }
}

function createHostProbe (attachment: K0sAttachment, config: Pick<K0sConfig, 'apiPort'>): HostProbe {
  // The port is a per-controller setting, so it differs between controllers while a change is rolled out.
  const ports = [...new Set([config.apiPort, attachment.apiPort, DEFAULT_API_PORT])]
  return async host => {
    const ca = await readFileIfExists(join(attachment.dataDir, 'pki', 'ca.crt'))
    if (ca === undefined) return []
    const results = await Promise.all(ports.map(async port => identifyApi(formatUrl('https', host, port), ca)))
    return results.flatMap(result => result.ok ? result.responder : [])
  }
}
