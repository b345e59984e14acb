/** The resume phase, which replaces the preflight and request phases if the member has data and a state file. */
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import { listServers } from '../../tokens/join-token.ts'
import { reconcileAddress } from '../address-change.ts'
import type { JoinContext } from '../context.ts'
import type { MemberFile } from '../state-file.ts'

/**
 * Returns the member's state, updated with this host's current address. If a token is available, its servers and CA
 * replace the stored ones, so that an operator can point the member to servers that have moved.
 */
export async function resumeMember (context: JoinContext, previous: MemberFile): Promise<MemberFile> {
  const member = await reconcileAddress(context, previous)
  warnIfIdentityIgnored(context, member)
  // A missing or unusable token must never prevent a member from restarting.
  const token = await context.token().catch(() => undefined)
  return token === undefined ? member : { ...member, server: { urls: listServers(token), ca: token.ca } }
}

/** Only warns, because an outdated option must not prevent a member from restarting. */
function warnIfIdentityIgnored ({ name, peerUrl, onEvent }: JoinContext, member: MemberFile): void {
  const ignored = [
    ...name === undefined || name === member.node ? [] : ['--name'],
    ...peerUrl === undefined || normalizePeerUrl(peerUrl) === normalizePeerUrl(member.peerUrl) ? [] : ['--peer-url']
  ]
  if (ignored.length === 0) return
  const message = `ignoring ${ignored.join(' and ')}: this member is registered as ${member.node} at ` +
    `${member.peerUrl}. To change that, remove the member and join again`
  onEvent({ kind: 'warning', code: 'OptionIgnored', message })
}
