/** Bookkeeping for a joiner that takes over a membership which already exists. */
import type { RequestContext } from './admit.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { runChallenge } from './reachability.ts'
import { createAdoptedRecord, updateRecord } from './state/records.ts'
import { findPendingOwner } from './rules/ownership.ts'
import type { ClusterView, MemberId, Refusal, Wait } from './rules/types.ts'

/**
 * Redeems the token, runs the reachability challenge and records the owner, as admission does for a new member. This
 * is needed if an operator added the member, its server crashed before writing the record, or the joiner lost its
 * secret with its disk. An ordinary retry changes nothing.
 * @returns undefined on success
 */
export async function recordClaim (
  { deps: world, views }: AdmissionContext, view: ClusterView, id: MemberId, { request, redeemToken }: RequestContext
): Promise<Wait | Refusal | undefined> {
  const { node, peerAddress, secretHash, token } = request
  const known = view.records.get(id)
  const isSameOwner = secretHash === undefined ? known?.tokenId === token?.id : known?.secretHash === secretHash
  if (isSameOwner && known?.verifiedAddresses !== undefined) return undefined

  const refusal = await redeemToken?.(false)
  if (refusal !== undefined) return refusal
  const verifiedAddresses = await runChallenge(world, request)
  const wasAddedByServer = view.members.some(member => member.id === id && findPendingOwner(view, member) !== undefined)
  const written = await updateRecord(world, id, record => ({
    ...record ?? createAdoptedRecord({ id, name: node, peerUrls: [peerAddress] }, world.clock.date()),
    ...record === undefined && wasAddedByServer ? { origin: 'request' } : {},
    tokenId: token?.id,
    secretHash: secretHash ?? record?.secretHash,
    verifiedAddresses
  }))
  if (!written.ok) return failureToWait(written.failure)
  // The joiner's next request, for its certificate, is checked against the record in the view.
  await views.refresh()
  return undefined
}
