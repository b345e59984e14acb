import { hostname } from 'node:os'
import { settingsFromFlags } from '../../config/options.ts'
import type { InitFlags } from '../../config/options.ts'
import { parseSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { checkListenAddress } from '../../server/address.ts'
import { readCasIfPresent, requireCasInstalled } from '../certificates/authorities.ts'
import { parseExtraFlags } from '../etcd/config.ts'
import { chooseOwnAddress } from '../etcd/own-addresses.ts'
import { chooseFirstPeerUrl } from '../etcd/urls.ts'
import { readTrustedMember, serverMemberDir } from '../state/discovery.ts'
import { bootstrapCluster, splitSharedFlags } from './bootstrap.ts'
import type { BootstrapRemedies } from './messages.ts'
import { listIgnored, readTokensIfPresent } from './pki-dir.ts'
import { prepareBootstrap } from './preflight.ts'
import type { BootstrapRequest, FirstMember } from './preflight.ts'

/** On loopback, the host name is left for the joiners, which all run on this host too. */
const LOOPBACK_MEMBER_NAME = 'lockkeeper'

export interface InitOptions extends Pick<BootstrapRequest, 'otherEvidence' | 'signal'>, BootstrapRemedies {
  readonly flags: InitFlags
  /** Called before the checks that take a few seconds. */
  readonly onPreflight: (member: FirstMember) => void
}

export type InitResult =
  | { readonly kind: 'created' }
  /** `warnings` name the given settings and tokens that the cluster does not have. */
  | { readonly kind: 'kept', readonly warnings: readonly string[] }

/**
 * Bootstraps a cluster in the node's member directory, unless that already has a member. Does not start the member.
 * @throws BootstrapRefusedError if there is evidence of another cluster
 */
export async function initNode (options: InitOptions): Promise<InitResult> {
  const { flags, signal, onPreflight } = options
  const memberDir = serverMemberDir(flags.dataDir)
  await readTrustedMember(memberDir) // Root must not take over another user's member.
  const settings = parseSettings({ ...splitSharedFlags(flags.etcdFlags).shared, ...settingsFromFlags(flags) })
  const extraFlags = parseExtraFlags(flags.etcdFlags)

  async function chooseMember ({ 'external-url': externalUrl }: Settings): Promise<FirstMember> {
    // The peer URL is derived from --listen, so a mistake in it must not leave a cluster behind.
    await checkListenAddress(flags)
    const peerUrl = flags.peerUrl ??
      await chooseFirstPeerUrl(flags.listen.host ?? await chooseOwnAddress(externalUrl), memberDir)
    const name = flags.name ?? (isLoopback(urlHost(peerUrl)) ? LOOPBACK_MEMBER_NAME : hostname())
    const member = { memberDir, name, peerUrl }
    onPreflight(member)
    return member
  }

  const { dataDir: serverDir, pkiDir } = flags
  const spec = await prepareBootstrap({ ...options, memberDir, serverDir, pkiDir, settings, extraFlags, chooseMember })
  if (spec === undefined) {
    await requireCasInstalled(memberDir, await readCasIfPresent(pkiDir))
    return { kind: 'kept', warnings: await listIgnored(memberDir, settings, await readTokensIfPresent(pkiDir)) }
  }
  await bootstrapCluster(spec, signal)
  return { kind: 'created' }
}
