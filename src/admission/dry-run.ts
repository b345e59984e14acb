/** What a joiner is told before it asks to be let in. */
import { standingIn, whyNoView } from './responses.ts'
import type { DryRun } from './responses.ts'
import type { Core } from './context.ts'
import { checkJoinerAddress } from './reachability.ts'
import { verdictNow } from './evaluate.ts'
import { retryAfterSeconds } from './rules/estimate.ts'
import { nameOf } from './rules/quorum.ts'
import type { JoinRequest, Refusal, Wait } from './rules/types.ts'
import { isLasting, lastingObstacle, verdictOn } from './rules/verdict.ts'
import { isAt, respelt } from './address-aliases.ts'

const SETTINGS_TIMEOUT_MS = 1_000

export async function dryRun (core: Core, asked: JoinRequest): Promise<DryRun> {
  const { views, policy } = core
  const request = await respelt(asked, await views.recent(), core.world.addressesOf)
  const now = await verdictNow(core, view => verdictOn(view, request, { policy, mustYield: false }))
  const { view, verdict: first } = now ?? { view: undefined, verdict: whyNoView(views) }
  const mayCome = view !== undefined && first.kind !== 'refuse' && first.kind !== 'resume'
  const [check, settings] = await Promise.all([
    mayCome ? checkJoinerAddress(core.world, request, view) : undefined,
    core.world.prober.settings(SETTINGS_TIMEOUT_MS)
  ])
  const verdict = check === undefined || check.kind === 'passed' ? first : check
  const retryAfterS = verdict.kind === 'wait' ? retryAfterSeconds(verdict.reason, view, undefined) : 0
  const present = view?.members.filter(({ peer }) => peer !== 'silent') ?? []
  return {
    verdict,
    isCertain: view?.stale === false,
    retryAfterS,
    standing: standingIn(view, undefined),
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
  { world, views, policy }: Core, address: string
): Promise<Wait | Refusal | undefined> {
  const view = await views.recent()
  if (view === undefined) return whyNoView(views)
  const obstacle = lastingObstacle(view, policy)
  if (obstacle === undefined) return undefined
  for (const member of view.members.filter(({ there }) => !there)) {
    const [peerUrl = ''] = member.comparableUrls
    if (!await isAt(address, peerUrl, world.addressesOf)) continue
    const request = { node: nameOf(view, member), peerUrl, peerAddress: peerUrl }
    const verdict = verdictOn(view, request, { policy, mustYield: false })
    if (!isLasting(verdict)) return undefined
  }
  return obstacle
}
