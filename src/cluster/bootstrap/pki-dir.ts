/** What `--pki-dir` gives to a new cluster: its CAs, and the tokens from `lockkeeper token pre-shared`. */
import { stat } from 'node:fs/promises'
import { parseSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { ignoreNotFound, UsageError } from '../../lib/errors.ts'
import { readCasIfPresent, requireCasInstalled } from '../../member/certificates/authorities.ts'
import { readClusterCache } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { caKeyFile } from '../../pki/trust/layout.ts'
import { createClusterPki } from '../../pki/trust/pki-dir.ts'
import type { ClusterPki } from '../../pki/trust/trust.ts'
import type { BootstrapWindow } from './election/rules.ts'
import { describeIgnoredSettings } from './messages.ts'
import { listUnexpired, preSharedPath, readPreShared, requireMatchingTokens, toBootstrapWindow } from './pre-shared.ts'
import type { PreSharedToken } from './pre-shared.ts'

/** The parts of a new cluster that do not depend on its first host. */
export interface ClusterSeed {
  readonly pki: ClusterPki
  readonly settings: Settings
  readonly tokens: readonly PreSharedToken[]
  /** Set if there are pre-shared tokens. */
  readonly window?: BootstrapWindow
}

/**
 * Reads or generates the CAs of a new cluster. If there are pre-shared tokens, their URL becomes its `external-url`, so
 * that the servers' certificates are valid for it.
 * @throws UsageError if no joiner could use the tokens
 */
export async function readSeed (pkiDir: string | undefined, given: Settings): Promise<ClusterSeed> {
  const pki = await createClusterPki(pkiDir)
  const file = pkiDir === undefined ? undefined : await readPreShared(pkiDir)
  if (pkiDir === undefined || file === undefined) return { pki, settings: given, tokens: [] }

  const externalUrl = given['external-url'] ?? file.externalUrl
  requireMatchingTokens(pkiDir, file, externalUrl, pki.clusterCa.cert)
  const tokens = listUnexpired(file, Date.now())
  if (tokens.length === 0) {
    throw new UsageError(`refusing to bootstrap: every token in ${preSharedPath(pkiDir)} has expired`, {
      code: 'TokenExpired',
      hint: 'If this host replaces another, join with a token from `lockkeeper token create` instead. If the cluster ' +
        'has never existed, run `lockkeeper token pre-shared` again'
    })
  }
  const settings = parseSettings({ ...given, 'external-url': externalUrl })
  return { pki, settings, tokens, window: toBootstrapWindow(file) }
}

/**
 * Compares what a repeated bootstrap was given with the existing cluster. The operator may have deleted `pkiDir` since.
 * @returns warnings about the settings and tokens that the cluster lacks
 * @throws UsageError if `pkiDir` has other CAs, or renewed ones
 */
export async function checkRepeatedBootstrap (
  memberDir: MemberDir, settings: Settings, pkiDir: string | undefined
): Promise<string[]> {
  const offered = await readCasIfPresent(pkiDir)
  await asMemberOwner(memberDir, async () => requireCasInstalled(memberDir, offered))
  const file = pkiDir === undefined ? undefined : await readPreShared(pkiDir)
  const tokens = file === undefined ? [] : listUnexpired(file, Date.now())
  return asMemberOwner(memberDir, async () => {
    const settingsWarning = describeIgnoredSettings(settings, (await readClusterCache(memberDir)).settings)
    const tokensWarning = await describeLateTokens(memberDir, tokens)
    return [settingsWarning, tokensWarning].filter(warning => warning !== undefined)
  })
}

/** Returns a warning if any of the tokens is newer than the member's CA key, which is never rewritten. */
async function describeLateTokens (
  memberDir: MemberDir, tokens: readonly PreSharedToken[]
): Promise<string | undefined> {
  const caKey = await stat(caKeyFile(memberDir)).catch(ignoreNotFound)
  if (caKey === undefined) return undefined
  const lateTokens = tokens.filter(({ record }) => Date.parse(record.createdAt) > caKey.mtimeMs)
  if (lateTokens.length === 0) return undefined
  const ids = lateTokens.map(({ record }) => record.id)
  return `the cluster does not accept tokens that were pre-shared after its creation: ${ids.join(', ')}. ` +
    'Use `lockkeeper token create` instead'
}
