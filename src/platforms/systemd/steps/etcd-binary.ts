/** Selects, downloads and installs the etcd binary for the member's service. */
import { existsSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import type { VersionChange } from '../../../cluster/plan/plan.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { parseFlags } from '../../../etcd/flags.ts'
import { formatMinorVersion, formatVersion, isUpgradeSupported } from '../../../etcd/version.ts'
import { errorMessage, ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { etcdCacheDir, findEtcd, listPathDirectories, readBinaryVersion } from '../../../member/etcd/binary.ts'
import type { EtcdBinary, FindEtcdResult } from '../../../member/etcd/binary.ts'
import { downloadRelease, ETCD_MIRROR_VARIABLE, ETCD_TOOLS, PINNED_RELEASE } from '../../../member/etcd/download.ts'
import { findEtcdutl } from '../../../member/etcd/etcdutl.ts'
import { checkRevocationLists } from '../../../member/etcd/revocation-lists.ts'
import { validateEtcdArgs } from '../../../member/etcd/spawn.ts'
import { ETCD_BINARY_VARIABLE } from '../../../member/state/env-file.ts'
import { isPackaged } from '../packages.ts'
import { findAccessError } from '../preflight/access.ts'
import type { Upgrade } from '../preflight/upgrade.ts'
import { readInstalledPath } from '../service-config.ts'
import { readServiceState } from '../systemctl.ts'
import { SERVICE_USER, SERVICES } from '../units.ts'
import { ensureProgram } from './bin-dir.ts'

/** The copy of a package's etcd, in the directory for programs. There it neither replaces nor hides another etcd. */
const PACKAGE_COPY = 'lockkeeper-etcd/etcd'

export interface EtcdBinaryRequest {
  /** The minor version of etcd to install or upgrade to. */
  readonly etcdVersion: string | undefined
  readonly etcdFlags: readonly string[]
}

export interface EtcdBinaryPlan {
  readonly steps: readonly Step[]
  /** Where the binary is now, for preflight checks. */
  readonly sourcePath: string
  /** Where the service finds the binary after the steps. */
  readonly path: string
  /** Whether a running etcd must restart to use this binary. */
  readonly needsRestart: boolean
  /** Set if the steps take the member to the next minor version. */
  readonly upgrade?: Upgrade | undefined
}

/**
 * Finds or downloads a suitable etcd, and plans to copy it to `binDir` if the service cannot access it, or if a
 * package update could replace it.
 * @param dataVersion the cluster version in the member's data, if there is any data
 * @throws UsageError if there is no such binary, it cannot use the data, or it rejects `etcdFlags`
 */
export async function planEtcdBinary (
  { etcdVersion: requestedVersion, etcdFlags }: EtcdBinaryRequest,
  dataVersion: string | undefined,
  binDir: string,
  context: PlanContext
): Promise<EtcdBinaryPlan> {
  const currentPath = await readInstalledPath('member', 'etcd-binary')
  if (requestedVersion !== undefined) requireSupportedUpgrade(dataVersion, requestedVersion)
  const wantedVersion = requestedVersion ?? await chooseVersion(currentPath, dataVersion)
  const candidates = listCandidates(currentPath, binDir, requestedVersion !== undefined)
  const { path: sourcePath, version, source } = await obtainEtcd(wantedVersion, candidates, binDir, context)
  const minorVersion = formatMinorVersion(version)
  if (requestedVersion !== undefined && requestedVersion !== minorVersion) {
    throw new UsageError(`cannot use --etcd-version ${requestedVersion}: ${ETCD_BINARY_VARIABLE} selects etcd ` +
      formatVersion(version), { hint: 'Omit the option, or unset the variable' })
  }
  requireSupportedUpgrade(dataVersion, minorVersion)
  // The service passes flags as variables, and etcd only warns about those that it does not know.
  const flagError = etcdFlags.length === 0 ? undefined : validateEtcdArgs(sourcePath, etcdFlags)
  if (flagError !== undefined) throw new UsageError(`invalid etcd flags: ${flagError}`, { code: 'EtcdFlagInvalid' })
  await checkRevocationLists(parseFlags(etcdFlags), version)

  const isAhead = dataVersion !== undefined && dataVersion !== minorVersion
  const upgrade = isAhead ? await describeUpgrade(minorVersion, currentPath, binDir, requestedVersion) : undefined
  // The package has moved on beneath the member. The restart for a copy would then be an upgrade without its checks.
  const isUncheckedUpgrade = isAhead && upgrade === undefined
  if (!isUncheckedUpgrade && await isPackaged(sourcePath)) {
    const steps = await ensureProgram(binDir, PACKAGE_COPY, await readFile(sourcePath))
    const path = join(binDir, PACKAGE_COPY)
    const needsRestart = steps.length > 0 || (requestedVersion !== undefined && !await isRunningBinary(path))
    return { steps, sourcePath, path, needsRestart, upgrade }
  }
  if (source !== 'cache' && await findAccessError(sourcePath, SERVICE_USER) === undefined) {
    const needsRestart = requestedVersion !== undefined && !await isRunningBinary(sourcePath)
    return { steps: [], sourcePath, path: sourcePath, needsRestart, upgrade }
  }
  const path = join(binDir, 'etcd')
  const steps = await ensureProgram(binDir, 'etcd', await readFile(sourcePath))
  const needsRestart = steps.length > 0
  if (source === 'cache') {
    for (const tool of ETCD_TOOLS) {
      const toolPath = join(dirname(sourcePath), tool)
      if (existsSync(toolPath)) steps.push(...await ensureProgram(binDir, tool, await readFile(toolPath)))
    }
  }
  return { steps, sourcePath, path, needsRestart, upgrade }
}

/**
 * Compares the etcd that the service is set up with, and the planned one.
 * @param dataVersion stands in for the former, if the operator has already overwritten it with the next minor version
 */
export async function listEtcdChanges (
  { sourcePath, upgrade }: EtcdBinaryPlan, dataVersion: string | undefined
): Promise<VersionChange[]> {
  const currentPath = await readInstalledPath('member', 'etcd-binary')
  if (currentPath === undefined || (currentPath === sourcePath && upgrade === undefined)) return []
  const [current, planned] = await Promise.all([readBinaryVersion(currentPath), readBinaryVersion(sourcePath)])
  if (current === undefined || planned === undefined) return []
  const from = formatVersion(current)
  const to = formatVersion(planned)
  if (from !== to) return [{ program: 'etcd', from, to }]
  return upgrade === undefined || dataVersion === undefined ? [] : [{ program: 'etcd', from: dataVersion, to }]
}

/** Returns undefined if an earlier command has made the upgrade, so that this one can still repair the member. */
async function describeUpgrade (
  minorVersion: string, currentPath: string | undefined, binDir: string, requestedVersion: string | undefined
): Promise<Upgrade | undefined> {
  const currentVersion = currentPath === undefined ? undefined : await readBinaryVersion(currentPath)
  const isMade = currentVersion !== undefined && formatMinorVersion(currentVersion) === minorVersion
  if (isMade && requestedVersion === undefined) return undefined
  return { minorVersion, currentPath: currentPath ?? join(binDir, 'etcd'), currentVersion }
}

/**
 * Finds or downloads an etcdutl that can restore snapshots, and plans to copy it if the service cannot access it.
 * @throws UsageError if there is none, and the download fails
 */
export async function planEtcdutl (
  etcdPath: string, binDir: string, context: PlanContext
): Promise<Pick<EtcdBinaryPlan, 'steps' | 'path'>> {
  const remedy = `A restore needs etcdutl 3.5.10 or newer. ${releaseHint(binDir)}, or set ${ETCD_MIRROR_VARIABLE}`
  const sourcePath = await findEtcdutl(etcdPath, binDir) ?? await download('etcdutl', remedy, context)
  if (await findAccessError(sourcePath, SERVICE_USER) === undefined) return { steps: [], path: sourcePath }
  return { steps: await ensureProgram(binDir, 'etcdutl', await readFile(sourcePath)), path: join(binDir, 'etcdutl') }
}

function requireSupportedUpgrade (dataVersion: string | undefined, version: string): void {
  if (dataVersion === undefined || isUpgradeSupported(dataVersion, version)) return
  throw new UsageError(`cannot run etcd ${version} in a cluster of version ${dataVersion}`, {
    code: 'VersionMismatch',
    hint: 'Change the version by one minor version at a time. Before a downgrade, run `etcdctl downgrade enable ' +
      'VERSION`, and wait until `etcdctl endpoint status --cluster` shows that storage version'
  })
}

/** Returns the minor version to run. A member keeps its binary, which is ahead of the data in a rolling upgrade. */
async function chooseVersion (
  currentPath: string | undefined, dataVersion: string | undefined
): Promise<string | undefined> {
  if (dataVersion === undefined) return undefined
  const current = currentPath === undefined ? undefined : await readBinaryVersion(currentPath)
  const isUsable = current !== undefined && isUpgradeSupported(dataVersion, formatMinorVersion(current))
  return isUsable ? formatMinorVersion(current) : dataVersion
}

/** Lists where to look for etcd, in order. With --etcd-version, the copy of a package's etcd yields to the package. */
function listCandidates (currentPath: string | undefined, binDir: string, isVersionRequested: boolean): string[] {
  const current = currentPath === undefined ? [] : [currentPath]
  // The directory for programs need not be on the PATH.
  const installed = [binDir, ...listPathDirectories(process.env)].map(directory => resolve(directory, 'etcd'))
  const yields = isVersionRequested && currentPath?.endsWith(`/${PACKAGE_COPY}`) === true
  return [...yields ? [...installed, ...current] : [...current, ...installed], join(binDir, PACKAGE_COPY)]
}

async function obtainEtcd (
  wanted: string | undefined, preferredPaths: readonly string[], binDir: string, context: PlanContext
): Promise<EtcdBinary> {
  const find = async (): Promise<FindEtcdResult> => findEtcd({ preferredVersion: wanted, preferredPaths })
  const found = await find()
  const foundVersion = found.ok ? formatMinorVersion(found.etcd.version) : undefined
  const isConfigured = process.env[ETCD_BINARY_VARIABLE] !== undefined
  if (found.ok && (isConfigured || wanted === undefined || wanted === foundVersion)) return found.etcd
  if (!found.ok && isConfigured) throw notFound(found.message)

  const isPinned = wanted === undefined || PINNED_RELEASE.version.startsWith(`${wanted}.`)
  const missing = `This host needs etcd ${wanted ?? '3.4 or newer'}`
  const remedy = `${releaseHint(binDir)}, or from a package (Debian and Ubuntu: etcd-server and etcd-client)`
  if (!isPinned) {
    const canUpgrade = foundVersion !== undefined && isUpgradeSupported(wanted, foundVersion)
    const upgradeHint = canUpgrade ? `. To upgrade instead, add --etcd-version ${foundVersion}` : ''
    throw notFound(`${missing}, and Lockkeeper can download only ${PINNED_RELEASE.version}. ${remedy}${upgradeHint}`)
  }

  const mirrorHint = `To download from a mirror instead, set ${ETCD_MIRROR_VARIABLE}`
  await download('etcd', `${missing}. ${remedy}. ${mirrorHint}`, context)
  const downloaded = await find()
  if (!downloaded.ok) throw notFound(downloaded.message)
  return downloaded.etcd
}

/** Downloads the pinned release into the cache, and returns the path of one of its programs. */
async function download (program: string, remedy: string, { signal, onEvent }: PlanContext): Promise<string> {
  onEvent({ kind: 'step', phase: 'preflight', message: `download ${program} ${PINNED_RELEASE.version}` })
  try {
    return join(dirname(await downloadRelease(etcdCacheDir(), signal)), program)
  } catch (cause) {
    signal.throwIfAborted()
    throw notFound(`${errorMessage(cause)}. ${remedy}`)
  }
}

function releaseHint (binDir: string): string {
  return `Install it from https://github.com/etcd-io/etcd/releases into ${binDir}`
}

function notFound (message: string): UsageError {
  return new UsageError(message, { code: 'EtcdNotFound' })
}

/** Reports whether the member's service is executing this file, rather than a file that it has replaced. */
async function isRunningBinary (path: string): Promise<boolean> {
  const { pid } = await readServiceState(SERVICES.member.name)
  const [running, installed] = await Promise.all([stat(`/proc/${pid}/exe`).catch(ignoreNotFound), stat(path)])
  return running?.ino === installed.ino
}
