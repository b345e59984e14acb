/** Records the owner of an existing membership when a joiner resumes it. */
import type { MemberId } from '../lib/etcd.ts'
import type { AdmissionContext, RequestContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { runChallenge } from './reachability.ts'
import { findPendingOwner } from './rules/ownership.ts'
import { probeTtlMs } from './rules/timing.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, JoinRecord, Refusal, Wait } from './rules/types.ts'
import { createAdoptedRecord, updateRecord } from './state/records.ts'

/**
 * Confirms the token, runs the reachability challenge and records the owner, as `admit` does for a new member. This is
 * needed if an operator added the member, the admitting server crashed before writing the record, or the joiner lost
 * its secret along with its disk. An ordinary retry changes nothing.
 * @returns undefined on success
 */
export async function recordOwner (
  { deps, views }: AdmissionContext, view: ClusterView, id: MemberId, { request, confirmToken }: RequestContext
): Promise<Wait | Refusal | undefined> {
  const { node, peerAddress, secretHash, token } = request
  const existing = view.records.get(id)
  const isSameOwner = secretHash === undefined ? existing?.tokenId === token?.id : existing?.secretHash === secretHash
  if (isSameOwner && existing?.verifiedAddresses !== undefined) return undefined

  const tokenBlocker = await confirmToken?.()
  if (tokenBlocker !== undefined) return tokenBlocker
  const verifiedAddresses = await runChallenge(deps, request, probeTtlMs(view.probeTimeoutMs))
  const wasAddedByServer = view.members.some(member => member.id === id && findPendingOwner(view, member) !== undefined)
  // The verdict holds only for the owner in the view, and another joiner may have claimed the member since.
  const expectedHashes = [undefined, existing?.secretHash, secretHash]
  const isClaimedByOther = (record: JoinRecord | undefined): boolean => !expectedHashes.includes(record?.secretHash)
  const written = await updateRecord(deps, id, (record): JoinRecord | undefined => {
    if (isClaimedByOther(record)) return undefined
    return {
      ...record ?? createAdoptedRecord({ id, name: node, peerUrls: [peerAddress] }, deps.clock.date()),
      ...record === undefined && wasAddedByServer ? { origin: 'request' } : {},
      tokenId: token?.id,
      secretHash: secretHash ?? record?.secretHash,
      verifiedAddresses
    }
  })
  if (!written.ok) return failureToWait(written.failure)
  if (isClaimedByOther(written.value)) return mustWait('JoinInProgress', `another joiner claimed ${peerAddress} first`)
  // The joiner requests its certificate next. That request is checked against the cached view, which must already
  // contain this record.
  await views.refresh()
  return undefined
}
