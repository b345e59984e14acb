/** The wire format in which a node gets the new CAs of a rotation. Only Lockkeeper's own nodes use it. */
import { HEX_ID, jsonParser, STRING, TEXT } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'

export const ROTATION_PATH = '/rotation'

/** A new CA, in PEM. */
export const NEW_CA = {
  type: 'object',
  properties: {
    cert: STRING,
    /** The same CA, signed by the one that it replaces. */
    cross: STRING,
    /** Only for a node that has the old keys. */
    key: STRING
  },
  required: ['cert', 'cross']
} as const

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

export type NewCa = FromSchema<typeof NEW_CA>
export type RotationRequest = FromSchema<typeof ROTATION_REQUEST>
export type RotationGrant = FromSchema<typeof ROTATION_GRANT>

/** Parses a response. Returns undefined if it is not a grant. */
export const parseRotationGrant: (text: string) => RotationGrant | undefined = jsonParser(ROTATION_GRANT)
