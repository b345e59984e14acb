/** Refuses an upgrade of etcd that its upgrade guide forbids, because the first member would panic. */
import { trustedPayload } from '../../../etcd/probe/http-client.ts'
import { findMissingPatch, formatVersion, parseVersion, requiresPatch } from '../../../etcd/version.ts'
import type { EtcdVersion } from '../../../etcd/version.ts'
import { RefusedError } from '../../../lib/errors.ts'
import { jsonParser, STRING } from '../../../lib/json.ts'
import { hostOrUrl } from '../../../lib/net.ts'
import { PROBE_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import { hasV2Data } from '../../../member/etcd/etcdutl.ts'
import { withPeerClient } from '../../../member/etcd/peers.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { readEnvFile } from '../../../member/state/env-file.ts'
import { asMemberOwner } from '../../../member/state/member-file.ts'
import type { PlanContext } from '../../../plan/context.ts'
import { configPath } from '../units.ts'
import type { ExistingData } from './data.ts'

const GUIDE = 'https://etcd.io/docs/latest/upgrades/'
/** The first minor version that cannot start with keys in the v2 store. */
const WITHOUT_V2 = '3.6'
/** etcd 3.6 also rejects the v2 requests in the log since the last Raft snapshot. */
const FORGET_V2 = 'Then run `lockkeeper install member -- --snapshot-count=1` on every node, remove that flag from ' +
  `${configPath('member')}, and try again`

const parseVersions = jsonParser({ type: 'object', properties: { etcdserver: STRING }, required: ['etcdserver'] })

/** A change of the local member to the next minor version. */
export interface Upgrade {
  /** Such as `3.6`. */
  readonly minorVersion: string
  /** The binary that the member has used so far. */
  readonly currentPath: string
  readonly currentVersion: EtcdVersion | undefined
}

export interface UpgradeFacts {
  readonly minorVersion: string
  /** The members whose version is known. */
  readonly members: ReadonlyArray<{ readonly host: string, readonly version: EtcdVersion }>
  /** The hosts of the other members that were asked for their version, and did not report it. */
  readonly silentHosts: readonly string[]
  readonly isV2Enabled: boolean
  /** Undefined if that could not be checked. */
  readonly hasV2Data: boolean | undefined
}

/** Returns the reason against an upgrade, with its remedy, or undefined if none is known. */
export function findUpgradeBlocker (facts: UpgradeFacts): string | undefined {
  const { minorVersion, members, silentHosts, isV2Enabled, hasV2Data } = facts
  const outdated = members.filter(({ version }) => findMissingPatch(version, minorVersion) !== undefined)
  const [first] = outdated
  if (first !== undefined) {
    const list = outdated.map(({ host, version }) => `${host} runs ${formatVersion(version)}`).join(', ')
    return `${list}. First upgrade every member to ${findMissingPatch(first.version, minorVersion) ?? ''}, or a ` +
      'later patch release'
  }
  if (silentHosts.length > 0 && requiresPatch(minorVersion)) {
    return `cannot read the version of ${silentHosts.join(', ')}, which may be too old. Start or remove that member`
  }
  if (minorVersion !== WITHOUT_V2) return undefined
  if (hasV2Data === true) return `the v2 store has data. Migrate or delete it. ${FORGET_V2}`
  if (!isV2Enabled) return undefined
  return `this member serves the v2 API. Migrate its data, and restart every member without --enable-v2. ${FORGET_V2}`
}

/**
 * Checks the members' versions and the local v2 store, and warns about what could not be checked.
 * @throws RefusedError with the code `UpgradeUnsafe`
 */
export async function checkUpgrade (
  memberDir: MemberDir, existing: ExistingData, upgrade: Upgrade, { signal, onEvent }: PlanContext
): Promise<void> {
  const { minorVersion, currentPath, currentVersion } = upgrade
  const etcdDir = existing.packageDir === undefined ? memberDir.findEtcdDir() : memberDir.join(existing.packageDir)
  const { versions, ...v2 } = await asMemberOwner(memberDir, async () => ({
    versions: await fetchVersions(existing, currentVersion),
    isV2Enabled: (await readEnvFile(memberDir.lastGoodFile))?.get('enable-v2') === 'true',
    hasV2Data: minorVersion === WITHOUT_V2 && await hasV2Data(currentPath, etcdDir, signal)
  }))
  const members = versions.flatMap(({ host, version }) => version === undefined ? [] : { host, version })
  const unknownPeers = versions.slice(1).filter(({ version }) => version === undefined)
  // Before an adoption, this host has no certificate with which to ask.
  const silentHosts = existing.state?.etcd === undefined ? [] : unknownPeers.map(({ host }) => host)
  const blocker = findUpgradeBlocker({ minorVersion, members, silentHosts, ...v2 })
  if (blocker !== undefined) {
    throw new RefusedError(`refusing to upgrade to etcd ${minorVersion}: ${blocker}`,
      { code: 'UpgradeUnsafe', runbook: GUIDE })
  }
  const warn = (message: string): void => { onEvent({ kind: 'warning', code: 'CheckIncomplete', message }) }
  for (const { host, version } of versions) {
    if (version === undefined) warn(`cannot check that ${host} runs a patch release that allows this upgrade`)
  }
  if (v2.hasV2Data === undefined) {
    warn('cannot check the v2 store without the etcdutl of 3.5. If this cluster has ever run with --enable-v2, ' +
      'etcd 3.6 may not start. In that case, put etcd 3.5 and its etcdutl back, and run this command again')
  }
}

/** Asks each member at its peer port. If the local one is stopped, its binary stands in for it. */
async function fetchVersions (
  { state, stored }: ExistingData, localVersion: EtcdVersion | undefined
): Promise<Array<{ readonly host: string, readonly version: EtcdVersion | undefined }>> {
  const urlLists = stored === undefined ? [] : [stored.peerUrls, ...stored.otherPeerUrls]
  return withPeerClient(state?.etcd ?? {}, async client => Promise.all(urlLists.map(async ([url = ''], index) => {
    const payload = trustedPayload(await client.get(url, '/version', PROBE_TIMEOUT_MS))
    const running = parseVersion(parseVersions(payload?.text ?? '')?.etcdserver ?? '')
    const isLocal = index === 0
    return { host: hostOrUrl(url), version: running ?? (isLocal ? localVersion : undefined) }
  })))
}
