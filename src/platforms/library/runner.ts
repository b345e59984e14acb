/** The runner of `requestMembership`, which leaves the start of etcd to the program. */
import { MemberUsageError } from '../../member/errors.ts'
import { isListening, renewClientUrl, toLocalPeerUrl } from '../../member/etcd/urls.ts'
import { hasUnusedData } from '../../member/join/runners/env-file.ts'
import type { Runner } from '../../member/join/runners/runner.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { readHolderUptimeMs } from '../../member/storage/holder.ts'

/** Creates the runner. Its caller must use {@link requireStopped} first. */
export function createLibraryRunner (memberDir: MemberDir): Runner {
  return {
    hasFixedAddress: true,
    // The program starts etcd only with the arguments that it is given.
    reserveDirectory: async () => undefined,
    shouldDiscardData: async member => hasUnusedData(memberDir, member),
    // Another process may have bound the client port since it was chosen.
    prepareState: async member => ({ ...member, clientUrl: await renewClientUrl(member.clientUrl) })
  }
}

/**
 * Checks that the member's etcd is not running. A second one would fail, while the first passes for it.
 * @throws MemberUsageError with the code `MemberRunning`
 */
export async function requireStopped (memberDir: MemberDir): Promise<void> {
  const evidence = await findRunningEtcd(memberDir)
  if (evidence === undefined) return
  throw new MemberUsageError('MemberRunning', `cannot start the member in ${memberDir.path}: its etcd is running`,
    { evidence: [evidence], hint: 'Stop that etcd, and wait until it has exited' })
}

async function findRunningEtcd (memberDir: MemberDir): Promise<string | undefined> {
  if (await readHolderUptimeMs(memberDir.findEtcdDir()) !== undefined) return 'A process has locked its database'
  // That lock is not visible if etcd runs as another user, or in another PID namespace.
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) return undefined
  const urls = [toLocalPeerUrl(member), member.etcd.endpoint]
  const areListening = await Promise.all(urls.map(isListening))
  return areListening.includes(false) ? undefined : `A process is listening at ${urls.join(' and ')}`
}
