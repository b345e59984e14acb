/**
 * The secret that comes with a membership. The joiner makes it, so that no lost answer can lose it, and shows it later
 * as a bearer token: `<member ID>.<secret>`. The server keeps its hash in the member's join record.
 */
import { hexId, memberIdFromHex } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { Authentication } from './store.ts'
import { randomText, secretMatches } from './token.ts'

const SECRET_LENGTH = 32

export function generateMemberSecret (): string {
  return randomText(SECRET_LENGTH)
}

/** @param memberId hexadecimal */
export function formatMemberToken (memberId: string, secret: string): string {
  return `${memberId}.${secret}`
}

/**
 * @param readView undefined when no etcd answers
 * @returns undefined for what is no member's secret
 */
export async function authenticateMember (
  bearer: string, readView: () => Promise<ClusterView | undefined>
): Promise<Authentication | undefined> {
  const [, hex = '', secret = ''] = /^([0-9a-f]{1,16})\.([a-z0-9]{32})$/.exec(bearer) ?? []
  const id = memberIdFromHex(hex)
  if (id === undefined) return undefined
  const view = await readView()
  if (view === undefined) return { kind: 'unavailable', message: 'etcd does not answer' }
  const record = view.records.get(id)
  const isMember = view.members.some(member => member.id === id)
  if (!isMember || record?.secretHash === undefined || !secretMatches(secret, record.secretHash)) {
    return { kind: 'unknown' }
  }
  const { node, addedAt: createdAt } = record
  const unlimited = { uses: undefined, used: undefined, expiresAt: undefined, description: undefined }
  return { kind: 'known', token: { id: hexId(id), role: 'member', node, createdAt, caKeys: false, ...unlimited } }
}
