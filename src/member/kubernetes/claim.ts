/**
 * The claim: a ConfigMap in which the pods of a release agree on one cluster. rules.ts decides what they write there.
 * Backup tools and GitOps copy, reset and delete it, so only its signed notices can stop a member.
 */
import type { FenceNotice } from '../../api/schemas.ts'
import { BOOLEAN, HEX_ID, jsonParser, TEXT } from '../../lib/json.ts'
import { FENCE_NOTICE } from '../fencing/notice.ts'

export type Claim = OpenClaim | ClosedClaim

/**
 * A pod's statement that it has no member to run. It lapses with the UID, since a new pod may get a new volume.
 * A restore relies on it. A bootstrap also needs the volume to be empty.
 */
export interface IdlePod {
  readonly name: string
  readonly uid: string
  /** False if the volume has the member of another pod, or files that are not Lockkeeper's. */
  readonly isEmpty: boolean
}

/** No client has been served yet. */
export interface OpenClaim {
  readonly state: 'open'
  /** The pod that may bootstrap the cluster. */
  readonly founder: string
  /** The random ID of the founder's volume. */
  readonly volumeId: string
  readonly idlePods: readonly IdlePod[]
}

/** From now on, pods can only join. */
export interface ClosedClaim {
  readonly state: 'closed'
  readonly clusterId: string
  /** Added by `restore`, `fence` and `member unfence`. */
  readonly notices: readonly FenceNotice[]
  readonly idlePods: readonly IdlePod[]
}

const IDLE_PODS = {
  type: 'array',
  items: {
    type: 'object', properties: { name: TEXT, uid: TEXT, isEmpty: BOOLEAN }, required: ['name', 'uid', 'isEmpty']
  }
} as const

const parseClosed = jsonParser({
  type: 'object',
  properties: { clusterId: HEX_ID, notices: { type: 'array', items: FENCE_NOTICE }, idlePods: IDLE_PODS },
  required: ['clusterId']
})

const parseOpen = jsonParser({
  type: 'object',
  properties: { state: { const: 'open' }, founder: TEXT, volumeId: TEXT, idlePods: IDLE_PODS },
  required: ['state', 'founder', 'volumeId', 'idlePods'],
  additionalProperties: false
})

/** Parses a claim. Any claim that names a cluster is closed. Returns undefined if it is malformed. */
export function parseClaim (text: string): Claim | undefined {
  const closed = parseClosed(text)
  if (closed === undefined) return parseOpen(text)
  const { clusterId, notices = [], idlePods = [] } = closed
  return { state: 'closed', clusterId, notices, idlePods }
}
