/** Asks a server about the replacement of this host's member, before its data is moved aside. */
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { postDryRun } from '../api/client.ts'
import type { ApiResponse } from '../api/client.ts'
import type { DryRunBody } from '../api/response-schemas.ts'
import { isUnrecognized } from '../identity/address-probe.ts'
import { asMemberOwner, isAdmitted } from '../state/member-file.ts'
import type { MemberFile } from '../state/member-file.ts'
import type { JoinContext } from './context.ts'
import { throwIfRefused } from './poll.ts'

/**
 * Sends a dry run for the replacement. Refusals that concern the old name or peer URL are left to the join itself.
 * @throws RefusedError if the server refuses the token
 * @throws ApiConnectionError
 */
export async function dryRunReplacement (
  { platform, name, signal }: Pick<JoinContext, 'platform' | 'name' | 'signal'>, member: MemberFile, token: JoinToken
): Promise<ApiResponse<DryRunBody>> {
  const { peerUrl: peerAddress, memberId: dataLost, secret: memberSecret } = member
  const dryRun = await postDryRun(token, { node: name ?? member.node, peerAddress, dataLost, memberSecret }, signal)
  const { status, problem: { reason } } = dryRun
  // A 403 without a reason comes from a proxy.
  const isTokenRefused = status === 401 || (status === 403 && reason !== undefined)
  // A copy of another host's member gives up that member's name.
  const mayChangeName = reason === 'WrongNode' && name === undefined && isAdmitted(member) &&
    await asMemberOwner(platform.memberDir, async () => isUnrecognized(platform, member))
  if (isTokenRefused && !mayChangeName) throwIfRefused(dryRun)
  return dryRun
}
