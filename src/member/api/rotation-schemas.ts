/** The wire format in which a node gets the new CAs of a rotation. Only Lockkeeper's own nodes use it. */
import { HEX_ID, jsonParser, TEXT } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { NEW_CA } from '../../pki/trust/rotation-record.ts'

export const ROTATION_PATH = '/rotation'

export const ROTATION_REQUEST = {
  type: 'object',
  properties: {
    /** A signature by the old etcd CA's key. Without it, the response has no keys. */
    proof: TEXT
  }
} as const

export const ROTATION_GRANT = {
  type: 'object',
  properties: { clusterId: HEX_ID, etcd: NEW_CA, cluster: NEW_CA },
  required: ['clusterId', 'etcd', 'cluster']
} as const

export type RotationRequest = FromSchema<typeof ROTATION_REQUEST>
export type RotationGrant = FromSchema<typeof ROTATION_GRANT>

/** Parses a response. Returns undefined if it is not a grant. */
export const parseRotationGrant: (text: string) => RotationGrant | undefined = jsonParser(ROTATION_GRANT)
