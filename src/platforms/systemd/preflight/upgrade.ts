/** Refuses an upgrade of etcd that its upgrade guide forbids, while the member can still run the old version. */
import type { PlanContext } from '../../../cluster/plan/context.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'
import type { EtcdVersion } from '../../../etcd/version.ts'
import { hasV2Data } from '../../../member/etcd/etcdutl.ts'
import { fetchVersions, findUpgradeBlocker, upgradeError, WITHOUT_V2 } from '../../../member/join/preflight/upgrade.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { readEnvFile } from '../../../member/state/env-file.ts'
import { asMemberOwner } from '../../../member/state/member-file.ts'
import { countStoredLearners } from '../../../member/storage/stored-learners.ts'
import { configPath } from '../units.ts'
import type { ExistingData } from './data.ts'

const FORGET_V2 = 'Then run `lockkeeper install member -- --snapshot-count=1` on every node, remove that flag from ' +
  `${configPath('member')}, and try again`

/** A change of the local member to the next minor version. */
export interface Upgrade {
  /** Such as `3.6`. */
  readonly minorVersion: string
  /** The binary that the member has used so far. */
  readonly currentPath: string
  readonly currentVersion: EtcdVersion | undefined
}

/**
 * Checks the members' versions and the local data, and warns about what could not be checked.
 * @throws RefusedError with the code `UpgradeUnsafe`
 */
export async function checkUpgrade (
  memberDir: MemberDir, existing: ExistingData, upgrade: Upgrade & { readonly flags: EtcdFlags },
  { signal, onEvent }: PlanContext
): Promise<void> {
  const { minorVersion, currentPath, currentVersion } = upgrade
  const { state, stored, packageDir, dataVersion = minorVersion } = existing
  const etcdDir = packageDir === undefined ? memberDir.findEtcdDir() : memberDir.join(packageDir)
  const peerUrls = stored === undefined ? [] : [stored.peerUrls, ...stored.otherPeerUrls]
  const { reports, ...data } = await asMemberOwner(memberDir, async () => ({
    reports: await fetchVersions(state?.etcd ?? {}, peerUrls),
    learnerCount: await countStoredLearners(etcdDir),
    isV2Enabled: (await readEnvFile(memberDir.lastGoodFile))?.get('enable-v2') === 'true',
    hasV2Data: minorVersion === WITHOUT_V2 && await hasV2Data(currentPath, etcdDir, signal)
  }))
  // If the local member is stopped, its binary stands in for it.
  const local = reports.slice(0, 1).map(({ host, version }) => ({ host, version: version ?? currentVersion }))
  const peers = reports.slice(1)
  const known = [...local, ...peers].filter(({ version }) => version !== undefined)
  // Before an adoption, this host has no certificate with which to ask.
  const silent = state?.etcd === undefined ? [] : peers.filter(({ version }) => version === undefined)
  const blocker = findUpgradeBlocker({ ...upgrade, ...data, dataVersion, members: [...known, ...silent] }, FORGET_V2)
  if (blocker !== undefined) throw upgradeError(minorVersion, blocker)
  const warn = (message: string): void => { onEvent({ kind: 'warning', code: 'CheckIncomplete', message }) }
  for (const { host, version } of [...local, ...peers]) {
    if (version === undefined) warn(`cannot check that ${host} runs a patch release that allows this upgrade`)
  }
  if (data.hasV2Data === undefined) {
    warn('cannot check the v2 store without the etcdutl of 3.5. If this cluster has ever run with --enable-v2, ' +
      'etcd 3.6 may not start. In that case, put etcd 3.5 and its etcdutl back, and run this command again')
  }
}
