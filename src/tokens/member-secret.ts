/**
 * Member secrets prove that a node owns a member. The joiner generates the secret, so that it survives a lost response,
 * and later presents it as the bearer token `<member ID>.<secret>`. The join record stores its hash.
 */
import type { Roster } from '../admission/rules/types.ts'
import { hexId, memberIdFromHex } from '../lib/etcd.ts'
import type { Authentication } from './store.ts'
import { randomText, secretMatches } from './token.ts'

const SECRET_LENGTH = 32

/** Generates a random member secret. */
export function generateMemberSecret (): string {
  return randomText(SECRET_LENGTH)
}

/** Builds a member's bearer token from its hexadecimal ID and its secret. */
export function formatMemberToken (memberId: string, secret: string): string {
  return `${memberId}.${secret}`
}

/**
 * Authenticates a member's bearer token against its join record.
 * @param readRoster resolves to undefined if the members are unknown
 * @returns undefined if `bearer` is not in the member token format
 */
export async function authenticateMember (
  bearer: string, readRoster: () => Promise<Roster | undefined>
): Promise<Authentication | undefined> {
  const [, hex = '', secret = ''] = /^([0-9a-f]{1,16})\.([a-z0-9]{32})$/.exec(bearer) ?? []
  const id = memberIdFromHex(hex)
  if (id === undefined) return undefined
  const roster = await readRoster()
  if (roster === undefined) return { kind: 'unavailable', message: 'etcd is unreachable' }
  const record = roster.records.get(id)
  const isMember = roster.members.some(member => member.id === id)
  if (!isMember || record?.secretHash === undefined || !secretMatches(secret, record.secretHash)) {
    return { kind: 'unknown' }
  }
  const { node, addedAt: createdAt } = record
  const unlimited = { uses: undefined, used: undefined, expiresAt: undefined, description: undefined }
  return { kind: 'known', token: { id: hexId(id), role: 'member', node, createdAt, caKeys: false, ...unlimited } }
}
