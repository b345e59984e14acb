/**
 * The claim: a ConfigMap in which the pods of a release agree on one cluster. rules.ts decides what they write there.
 * Backup tools and GitOps copy, reset and delete it, so only its signed notices can stop a member.
 */
import { BOOLEAN, HEX_ID, jsonParser, TEXT } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { FENCE_NOTICE } from '../../member/fencing/notice.ts'

const IDLE_POD = {
  type: 'object',
  properties: {
    name: TEXT,
    uid: TEXT,
    /** False if the volume has the member of another pod, or files that are not Lockkeeper's. */
    isEmpty: BOOLEAN
  },
  required: ['name', 'uid', 'isEmpty']
} as const

const OPEN_CLAIM = {
  type: 'object',
  properties: {
    state: { const: 'open' },
    /** The pod that may bootstrap the cluster. */
    founder: TEXT,
    /** The random ID of the founder's volume. */
    volumeId: TEXT,
    idlePods: { type: 'array', items: IDLE_POD }
  },
  required: ['state', 'founder', 'volumeId', 'idlePods'],
  additionalProperties: false
} as const

const CLOSED_CLAIM = {
  type: 'object',
  properties: {
    clusterId: HEX_ID,
    /** Added by `restore`, `fence` and `member unfence`. */
    notices: { type: 'array', items: FENCE_NOTICE },
    idlePods: { type: 'array', items: IDLE_POD }
  },
  required: ['clusterId']
} as const

const parseOpen = jsonParser(OPEN_CLAIM)
const parseClosed = jsonParser(CLOSED_CLAIM)

export type Claim = OpenClaim | ClosedClaim

/**
 * A pod's statement that it has no member to run. It lapses with the UID, since a new pod may get a new volume.
 * A restore relies on it. A bootstrap also needs the volume to be empty.
 */
export type IdlePod = FromSchema<typeof IDLE_POD>

/** The claim while the pods elect a founder. No cluster has served a client yet. */
export type OpenClaim = FromSchema<typeof OPEN_CLAIM>

/**
 * The claim once it names a cluster, which pods can only join.
 * {@link parseClaim} fills in what the ConfigMap may omit.
 */
export interface ClosedClaim extends FromSchema<typeof CLOSED_CLAIM> {
  readonly state: 'closed'
  readonly notices: readonly FenceNotice[]
  readonly idlePods: readonly IdlePod[]
}

/** Parses a claim. Any claim that names a cluster is closed. Returns undefined if it is malformed. */
export function parseClaim (text: string): Claim | undefined {
  const closed = parseClosed(text)
  if (closed === undefined) return parseOpen(text)
  const { clusterId, notices = [], idlePods = [] } = closed
  return { state: 'closed', clusterId, notices, idlePods }
}
