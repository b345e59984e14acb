/**
 * Member secrets prove that a node owns a member. The joiner generates the secret, so that it survives a lost response,
 * and later presents it as the bearer token `<member ID>.<secret>`. The join record stores its hash.
 */
import type { ClusterView, Roster } from '../../admission/rules/types.ts'
import { hexId, memberIdFromHex } from '../../lib/etcd.ts'
import type { Authentication } from './store.ts'
import { randomText, secretMatches } from './token.ts'

const SECRET_LENGTH = 32
const MEMBER_TOKEN = /^([0-9a-f]{1,16})\.([a-z0-9]{32})$/

/** Generates a random member secret. */
export function generateMemberSecret (): string {
  return randomText(SECRET_LENGTH)
}

/** Builds a member's bearer token from its hexadecimal ID and its secret. */
export function formatMemberToken (memberId: string, secret: string): string {
  return `${memberId}.${secret}`
}

/** Reports whether `bearer` has the format of a member's token. */
export function isMemberToken (bearer: string): boolean {
  return MEMBER_TOKEN.test(bearer)
}

interface RosterSource {
  /** Returns the last known roster, or undefined if the members are unknown. */
  readCached: () => Promise<Roster | undefined>
  /** Returns a view that is read after this call, or undefined if etcd is unavailable. */
  readFresh: () => Promise<ClusterView | undefined>
}

/** Returns the member that has this bearer token, if the last known roster shows one. */
export async function recognizeMember (bearer: string, source: RosterSource): Promise<Authentication | undefined> {
  if (!isMemberToken(bearer)) return undefined
  const cached = await source.readCached()
  const authentication = cached && checkSecret(cached, bearer)
  return authentication?.kind === 'known' ? authentication : undefined
}

/**
 * Authenticates a member's bearer token against its join record.
 * @returns undefined if `bearer` is not in the member token format
 */
export async function authenticateMember (bearer: string, source: RosterSource): Promise<Authentication | undefined> {
  if (!isMemberToken(bearer)) return undefined
  const recognized = await recognizeMember(bearer, source)
  if (recognized !== undefined) return recognized

  // A client stops at a 401. Behind a load balancer, another server may have admitted it a moment ago.
  const view = await source.readFresh()
  if (view === undefined || view.stale) return { kind: 'unavailable', message: 'etcd did not confirm its members' }
  return checkSecret(view, bearer)
}

function checkSecret (roster: Roster, bearer: string): Authentication {
  const [, hex = '', secret = ''] = MEMBER_TOKEN.exec(bearer) ?? []
  const id = memberIdFromHex(hex)
  if (id === undefined) return { kind: 'unknown' }
  const record = roster.records.get(id)
  const isMember = roster.members.some(member => member.id === id)
  if (!isMember || record?.secretHash === undefined || !secretMatches(secret, record.secretHash)) {
    return { kind: 'unknown' }
  }
  const { node, addedAt: createdAt } = record
  const unlimited = { uses: undefined, used: undefined, expiresAt: undefined, description: undefined }
  return { kind: 'known', token: { id: hexId(id), role: 'member', node, createdAt, caKeys: false, ...unlimited } }
}
