/**
 * The wire format of an election. A host polls `/livez` with a nonce. A server ignores that, and an empty host responds
 * with its signed statement, so one request tells them apart even behind a load balancer.
 */
import { jsonParser, TEXT } from '../../../lib/json.ts'
import { defineStatement } from '../../../pki/trust/statement.ts'
import { ROLES } from './rules.ts'
import type { Statement } from './rules.ts'

export const NONCE_HEADER = 'lockkeeper-nonce'
/** The common name in the certificate of a server, and in that of an empty host. */
export const COMMON_NAME = 'lockkeeper'

/** The JSON Schema of a disk ID, and of the other random values and hashes. */
export const ID = { type: 'string', pattern: '^[0-9a-f]{32}$' } as const
export const BALLOT_PROPERTIES = { diskId: ID, role: { enum: ROLES }, promise: ID } as const

const parseResponse = jsonParser({
  type: 'object',
  properties: {
    ...BALLOT_PROPERTIES, electionId: ID, expect: { type: 'integer' }, node: TEXT, processId: ID, signature: TEXT
  },
  required: ['diskId', 'role', 'electionId', 'expect', 'node', 'processId', 'signature']
})

/** A statement, with the random ID by which a process recognizes its own. */
export interface ProcessStatement extends Statement {
  readonly processId: string
}

const BALLOT = defineStatement<{ statement: ProcessStatement, nonce: string }>('lockkeeper election statement v1',
  ({ statement, nonce }) => [nonce, ...Object.values(pickFields(statement)) as unknown[]])

/** Reports whether a header's value can be a nonce. */
export function isNonce (value: unknown): value is string {
  return typeof value === 'string' && new RegExp(ID.pattern).test(value)
}

/** Returns the response to one poll, signed with the PEM key of the cluster CA. */
export function encodeStatement (statement: ProcessStatement, nonce: string, caKey: string): string {
  return JSON.stringify({ ...pickFields(statement), signature: BALLOT.sign({ statement, nonce }, caKey) })
}

/** Decodes a response. Returns undefined unless the key of the PEM certificate `ca` has signed it for this nonce. */
export function decodeStatement (text: string, nonce: string, ca: string): ProcessStatement | undefined {
  const response = parseResponse(text)
  if (response === undefined) return undefined
  return BALLOT.verify({ statement: response, nonce }, response.signature, ca) ? pickFields(response) : undefined
}

function pickFields (statement: ProcessStatement): ProcessStatement {
  const { electionId, expect, diskId, role, promise, node, processId } = statement
  return { electionId, expect, diskId, role, promise, node, processId }
}
