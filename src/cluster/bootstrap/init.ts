import { hostname } from 'node:os'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { settingsFromFlags } from '../../config/options.ts'
import type { InitFlags } from '../../config/options.ts'
import { parseSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { parseExtraFlags } from '../../member/etcd/config.ts'
import { releasePreferredPorts } from '../../member/etcd/free-port.ts'
import { chooseOwnAddress } from '../../member/etcd/own-addresses.ts'
import { chooseFirstPeerUrl } from '../../member/etcd/urls.ts'
import { readTrustedMember, serverMemberDir } from '../../member/state/discovery.ts'
import { checkListenAddress } from '../../server/address.ts'
import { bootstrapCluster, canBootstrapIn, splitSharedFlags } from './bootstrap.ts'
import { closeBallot } from './election/ballot-file.ts'
import { prepareGroupStart } from './group.ts'
import type { GroupRequest } from './group.ts'
import type { BootstrapRemedies } from './messages.ts'
import { checkRepeatedBootstrap } from './pki-dir.ts'
import { prepareBootstrap } from './preflight.ts'
import type { BootstrapRequest, FirstMember } from './preflight.ts'

/** On loopback, the host name is left for the joiners, which all run on this host too. */
const LOOPBACK_MEMBER_NAME = 'lockkeeper'

interface InitOptions extends Pick<BootstrapRequest, 'otherEvidence' | 'signal'>, BootstrapRemedies {
  readonly flags: InitFlags
  /** Called before the checks that take a few seconds. */
  readonly onPreflight: (member: FirstMember) => void
}

type InitResult =
  | { readonly kind: 'created' }
  /** `warnings` name the given settings and tokens that the cluster does not have. */
  | { readonly kind: 'kept', readonly warnings: readonly string[] }

/**
 * Bootstraps a cluster in the node's member directory, unless that already has a member. Does not start the member.
 * @throws BootstrapRefusedError if there is evidence of another cluster
 */
export async function initNode (options: InitOptions): Promise<InitResult> {
  const request = toRequest(options)
  const { memberDir, settings, pkiDir, signal } = request
  await readTrustedMember(memberDir) // Root must not take over another user's member.
  const founding = await prepareBootstrap(request)
  if (founding === undefined) {
    return { kind: 'kept', warnings: await checkRepeatedBootstrap(memberDir, settings, pkiDir) }
  }
  await bootstrapCluster(founding.spec, signal).finally(founding.close)
  return { kind: 'created' }
}

type GroupNodeOptions = InitOptions & Pick<GroupRequest, 'expect' | 'readToken' | 'onWait'>

/**
 * Waits until an empty node's cluster exists, and creates it if the node is elected. Does not start the member.
 * @returns the token with which to join, if the node has found the cluster
 */
export async function prepareGroupNode (options: GroupNodeOptions): Promise<JoinToken | undefined> {
  const { flags: { dataDir, name, peerUrl, listen }, signal } = options
  // Nothing may keep a member that has its data from starting.
  if (!canBootstrapIn(serverMemberDir(dataDir))) return closeBallot(dataDir).then(() => undefined, () => undefined)
  const request = { ...options, ...toRequest(options), name, hasOwnAddress: (peerUrl ?? listen.host) !== undefined }
  const start = await prepareGroupStart(request).finally(releasePreferredPorts)
  if (start.kind === 'join') return start.token
  if (start.kind === 'found') await bootstrapCluster(start.spec, signal).finally(start.close)
  await closeBallot(dataDir)
  return undefined
}

function toRequest (options: InitOptions): BootstrapRequest {
  const { flags, onPreflight } = options
  const { dataDir: serverDir, pkiDir, listen, peers } = flags
  const memberDir = serverMemberDir(serverDir)
  const settings = parseSettings({ ...splitSharedFlags(flags.etcdFlags).shared, ...settingsFromFlags(flags) })
  const extraFlags = parseExtraFlags(flags.etcdFlags)

  async function chooseMember ({ 'external-url': externalUrl }: Settings): Promise<FirstMember> {
    // The peer URL is derived from --listen, so a mistake in it must not leave a cluster behind.
    await checkListenAddress(flags)
    const peerUrl = flags.peerUrl ??
      await chooseFirstPeerUrl(listen.host ?? await chooseOwnAddress(externalUrl), memberDir)
    const name = flags.name ?? (isLoopback(urlHost(peerUrl)) ? LOOPBACK_MEMBER_NAME : hostname())
    const member = { memberDir, name, peerUrl }
    onPreflight(member)
    return member
  }

  return { ...options, memberDir, serverDir, pkiDir, listen, peers, settings, extraFlags, chooseMember }
}
