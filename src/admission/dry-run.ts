/** What a joiner is told before it asks to be let in. */
import { buildJoinStatus, describeOutage } from './responses.ts'
import type { DryRunResult } from './responses.ts'
import type { AdmissionContext } from './context.ts'
import { checkJoinerAddress } from './reachability.ts'
import { verdictNow } from './evaluate.ts'
import { retryAfterSeconds } from './rules/estimate.ts'
import { displayName } from './rules/quorum.ts'
import type { JoinRequest, Refusal, Wait } from './rules/types.ts'
import { isPersistentBlocker, persistentBlocker, decideJoin } from './rules/verdict.ts'
import { resolvesToAddress, resolvePeerUrl } from './address-aliases.ts'

const SETTINGS_TIMEOUT_MS = 1_000

export async function dryRun (core: AdmissionContext, asked: JoinRequest): Promise<DryRunResult> {
  const { views, policy } = core
  const request = await resolvePeerUrl(asked, await views.recent(), core.deps.resolveHost)
  const now = await verdictNow(core, view => decideJoin(view, request, { policy, mustYield: false }))
  const { view, verdict: first } = now ?? { view: undefined, verdict: describeOutage(views) }
  const mayCome = view !== undefined && first.kind !== 'refuse' && first.kind !== 'resume'
  const [check, settings] = await Promise.all([
    mayCome ? checkJoinerAddress(core.deps, request, view) : undefined,
    core.deps.prober.readSettings(SETTINGS_TIMEOUT_MS)
  ])
  const verdict = check === undefined || check.kind === 'passed' ? first : check
  const retryAfterS = verdict.kind === 'wait' ? retryAfterSeconds(verdict.reason, view, undefined) : 0
  const present = view?.members.filter(({ peer }) => peer !== 'unreachable') ?? []
  return {
    verdict,
    isAuthoritative: view?.stale === false,
    retryAfterSeconds: retryAfterS,
    joinStatus: buildJoinStatus(view, undefined),
    peerUrls: present.map(({ peerUrls }) => peerUrls),
    etcd: {
      versions: [...new Set(present.flatMap(({ version }) => version ?? []))],
      databaseBytes: Math.max(0, ...present.map(({ status }) => status?.dbSizeBytes ?? 0)),
      ...settings
    }
  }
}

/** A member that has lost its data may be let in where a newcomer is not: its address tells them apart. */
export async function obstacleAt (
  { deps: world, views, policy }: AdmissionContext, address: string
): Promise<Wait | Refusal | undefined> {
  const view = await views.recent()
  if (view === undefined) return describeOutage(views)
  const obstacle = persistentBlocker(view, policy)
  if (obstacle === undefined) return undefined
  for (const member of view.members.filter(({ alive: there }) => !there)) {
    const [peerUrl = ''] = member.normalizedPeerUrls
    if (!await resolvesToAddress(address, peerUrl, world.resolveHost)) continue
    const request = { node: displayName(view, member), peerUrl, peerAddress: peerUrl }
    const verdict = decideJoin(view, request, { policy, mustYield: false })
    if (!isPersistentBlocker(verdict)) return undefined
  }
  return obstacle
}
