/**
 * How a host that has left learns that another node has its CA keys. That node's server reads the keys from its disk,
 * and returns an HMAC of a fresh nonce under each. The HMACs authenticate the response, so TLS need not.
 */
import { createHmac, randomBytes } from 'node:crypto'
import { requestUnverified } from '../../api/client/http.ts'
import { deriveSealKey } from '../../api/tokens/record.ts'
import { HEX_ID, jsonParser, TEXTS } from '../../lib/json.ts'
import { poll } from '../../lib/poll.ts'

export const KEY_PROOF_PATH = '/v1beta1/ca/proof'
/** Covers an election after the removal of a leader, and a server's probe of a member that is frozen. */
const TIMEOUT_MS = 8_000
const RETRY_INTERVAL_MS = 500
const MAX_BODY_LENGTH = 16 * 1024

/** What a voter's server states, after a linearizable read that follows the request. IDs are hexadecimal. */
export interface KeyStatement {
  readonly clusterId: string
  /** The voter that has the keys. */
  readonly holderId: string
  /** All members of the cluster. */
  readonly memberIds: readonly string[]
}

export interface KeyProof extends KeyStatement {
  /** One for each key. */
  readonly hmacs: readonly string[]
}

export const KEY_PROOF = {
  type: 'object',
  properties: { clusterId: HEX_ID, holderId: HEX_ID, memberIds: { type: 'array', items: HEX_ID }, hmacs: TEXTS },
  required: ['clusterId', 'holderId', 'memberIds', 'hmacs']
} as const
const parseProof: (text: string) => KeyProof | undefined = jsonParser(KEY_PROOF)

/** Proves the possession of PEM keys. One that cannot be parsed gets no HMAC. */
export function createKeyProof (statement: KeyStatement, nonce: string, keys: readonly string[]): KeyProof {
  return { ...statement, hmacs: keys.flatMap(key => computeHmac(statement, nonce, key) ?? []) }
}

/** Reports whether a response to `nonce` comes from a holder of all `keys`, of which there must be at least one. */
export function isAuthenticProof (proof: KeyProof, nonce: string, keys: readonly string[]): boolean {
  const expected = keys.map(key => computeHmac(proof, nonce, key))
  return expected.length > 0 && expected.every(hmac => hmac !== undefined && proof.hmacs.includes(hmac))
}

/** The message is an array and that of a token's seal is an object, so no caller can obtain a seal here. */
function computeHmac (statement: KeyStatement, nonce: string, pem: string): string | undefined {
  const { clusterId, holderId, memberIds } = statement
  const key = deriveSealKey(pem)
  const message = JSON.stringify(['key-proof', nonce, clusterId, holderId, memberIds])
  return key && createHmac('sha256', key).update(message).digest('hex')
}

/**
 * Asks all servers at once, and returns the first authentic statement that `accepts` takes. Never rejects.
 * @returns undefined if there is none in time
 */
export async function fetchKeyStatement (
  serverUrls: readonly string[], keys: readonly string[], accepts: (statement: KeyStatement) => boolean
): Promise<KeyStatement | undefined> {
  const nonce = randomBytes(16).toString('hex')
  const done = new AbortController()
  const timer = setTimeout(() => { done.abort() }, TIMEOUT_MS)
  const options = { signal: done.signal, maxBodyLength: MAX_BODY_LENGTH }
  let found: KeyStatement | undefined
  await Promise.allSettled(serverUrls.map(async serverUrl => {
    const url = new URL(`${KEY_PROOF_PATH}?nonce=${nonce}`, serverUrl)
    const send = async (): ReturnType<typeof requestUnverified> => requestUnverified(url, options)
    const polling = { intervalMs: RETRY_INTERVAL_MS, signal: done.signal }
    const { unverified } = await poll(send, response => response.unverified.status !== 503, polling)
    const proof = parseProof(unverified.text)
    if (proof === undefined || !isAuthenticProof(proof, nonce, keys) || !accepts(proof)) return
    found ??= proof
    done.abort()
  }))
  clearTimeout(timer)
  return found
}
