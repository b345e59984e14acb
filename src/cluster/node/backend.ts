import type { FastifyPluginAsync } from 'fastify'
import type { StoredSettings } from '../../admission/rules/types.ts'
import { omitUnsafeUrl } from '../../api/tokens/servers.ts'
import { settingsFromFlags } from '../../config/options.ts'
import { resolveSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { readOptionFile } from '../../etcd/client/credentials.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { readCasIfPresent, requireCasInstalled } from '../../member/certificates/authorities.ts'
import { createFencingPlugin } from '../../member/fencing/plugin.ts'
import type { Platform } from '../../member/platform.ts'
import { readTrust } from '../../member/state/certificates.ts'
import { readClusterCache, readSavedSettings } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { updateRotation } from '../../member/state/rotation-file.ts'
import { requestSync } from '../../member/sync/schedule.ts'
import { hasCaKeys } from '../../pki/trust/layout.ts'
import { loadMemberPki, loadServerPki } from '../../pki/trust/server-pki.ts'
import type { Backend } from '../../server/backend.ts'
import type { Lifecycle } from '../../server/context.ts'
import { createLiveSettings } from '../../server/live-settings.ts'
import { registerBackupMetrics } from '../backup/metrics.ts'
import { readBackupStatus } from '../backup/schedule.ts'
import { createKeyProofRoute } from '../erasure/key-proof-route.ts'
import { openRotation } from '../rotation/plugin.ts'
import { openLocalMember } from './local-member.ts'

/**
 * Returns the backend for the member on this host. See {@link openLocalMember} for how it is found.
 * @throws LockkeeperError with the code `CaKeysMissing` if a standalone member does not have the CA keys
 */
export async function openMemberBackend (
  lifecycle: Lifecycle, platformFor: (memberDir: MemberDir) => Platform
): Promise<Backend> {
  const { flags, logger, shutdownSignal } = lifecycle
  const { memberDir, member, changed } = await openLocalMember(lifecycle, platformFor)
  const { etcd: { endpoint, ...files }, standalone: isStandalone = false } = member
  const usesMemberCas = (isStandalone || flags.pkiDir === undefined) && hasCaKeys(memberDir)
  // A generated CA would split the servers into two groups, whose tokens do not work with each other.
  if (isStandalone && !usesMemberCas && flags.pkiDir === undefined) {
    throw new LockkeeperError(`cannot run the join API: the member in ${memberDir.path} does not have the CA keys`,
      { code: 'CaKeysMissing', hint: 'Use another node, or rejoin with a token that grants the keys' })
  }
  if (usesMemberCas) {
    // A member that has its data always starts.
    await readCasIfPresent(flags.pkiDir).then(async offered => requireCasInstalled(memberDir, offered))
      .catch((error: unknown) => { logger.warn({ event: 'option-ignored' }, errorMessage(error)) })
  }
  await updateRotation(memberDir)
  const pki = usesMemberCas
    ? await loadMemberPki(memberDir, async () => readTrust(memberDir))
    : await loadServerPki(flags.dataDir, flags.pkiDir, files.ca)
  // This comes second. A rotation is on disk before its CAs are, so a server never has those without it.
  const rotation = await openRotation(memberDir, member, shutdownSignal)

  const etcdCa = (await readOptionFile('--etcd-ca', files.ca))?.toString()
  const resolve = (stored: StoredSettings): Settings =>
    resolveSettings(omitUnsafeUrl(stored, pki.serverCa.cert, etcdCa), isStandalone)
  const cache = await readClusterCache(memberDir)
  const settings = createLiveSettings(cache.settings, settingsFromFlags(flags), resolve, logger)

  const plugins: FastifyPluginAsync[] = [async app => {
    settings.onChange(() => { void requestSync(memberDir) })
    registerBackupMetrics(app.metrics.registry, async () => readBackupStatus(memberDir))
  }]
  if (isStandalone) plugins.push(createFencingPlugin({ memberDir, member, shutdownSignal }))
  if (isStandalone) plugins.push(createKeyProofRoute(memberDir), ...rotation.plugins)
  const access = { endpoints: [endpoint], ...files }
  const savedSettings = await readSavedSettings(memberDir)
  const { node, clusterId, peerUrl, clientUrl } = member
  const served = { path: memberDir.path, node, clusterId, peerUrl, clientUrl, changed, ...rotation.served }
  return { access, pki, settings, savedSettings, isStandalone, plugins, member: served }
}
