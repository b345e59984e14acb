import { existsSync } from 'node:fs'
import type { Command } from 'commander'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { formatBackupStatus } from '../../cluster/backup/status.ts'
import { clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { systemClock } from '../../lib/clock.ts'
import { hasErrorCode, LockkeeperError } from '../../lib/errors.ts'
import { formatHint, formatLine } from '../../lib/message.ts'
import { serverMemberDir } from '../../member/state/discovery.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { diagnoseK0s, diagnoseLastStart } from '../../platforms/k0s/diagnosis.ts'
import { checkK0sToken } from '../../platforms/k0s/ignored-token.ts'
import { inspectServices } from '../../platforms/systemd/platform.ts'
import { diagnoseUnits, readOwnUnits } from '../../platforms/systemd/unit-findings.ts'
import { formatProtection } from '../../server/k0s/protection.ts'
import { readView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { runClusterChecks } from '../doctor/cluster-survey.ts'
import { addK0sFinding, omitExplainedExit, omitExplainedRejection } from '../doctor/consequences.ts'
import type { Report } from '../doctor/context.ts'
import { runHostChecks } from '../doctor/host-survey.ts'
import { diagnoseMissingMember } from '../doctor/outage.ts'
import { environment } from '../environment.ts'
import { describeError, fileErrorRemediation } from '../errors.ts'
import { appendDocsCommands } from '../manual/references.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { printResult } from '../output/result.ts'
import { choosePlatform, chooseServerStart } from '../platform.ts'
import { resolveTarget } from '../target.ts'

const JOURNAL_TIMEOUT_MS = 5_000
const SYSTEMD_TIMED_OUT = createFinding('CheckIncomplete',
  'This host\'s services were not checked, because systemd or its journal did not respond in time.',
  'Run `systemctl --failed`, or repeat this command.')
const SEVERITY_WIDTH = 'WARNING  '.length

interface DoctorFlags extends ClusterFlags, JsonFlag {
  readonly compareData?: true
}

/** Creates the `lockkeeper doctor` command. */
export function doctorCommand (): Command {
  const command = new ActionCommand('doctor', { dropPrivileges: 'in-action', redactsStdout: true, checksVolume: true })
    .summary('diagnose problems and suggest fixes')
    .description('Checks this host\'s disk, address and connections, why its etcd last failed, its units, ' +
      'the local server, its certificates, the etcd version and flags, and every member. ' +
      'Tries the URLs that joiners and clients use. ' +
      'Measures the members\' disks and round trips, compares their data if it is small, ' +
      'and reports flags that differ from the cluster settings. ' +
      'On k0s, also checks that every controller is protected, and why k0s is not running or has not joined. ' +
      'Exits with status 1 if any check reports an error.')
    .option('--compare-data', 'compare the voters\' data at any size, which stalls each member\'s clients in turn')
    .addOption(jsonOption())
  return withOptions(command, clusterOptions()).action(async (flags: DoctorFlags) => {
    // These must come first, because `diagnose` may drop the privileges that reading the token and the units takes.
    const tokenWarning = flags.etcdEndpoints === undefined ? await checkK0sToken() : undefined
    const timeout = systemClock.sleep(JOURNAL_TIMEOUT_MS).then(() => undefined)
    const units = await Promise.race([readOwnUnits().catch(() => undefined), timeout])
    const checks = await diagnose(flags)
    const findings = [...checks.findings, ...diagnoseUnits(units, checks.findings)]
    if (tokenWarning !== undefined) findings.push(tokenWarning)
    const report = { ...checks, findings }
    const errorCount = report.findings.filter(({ severity }) => severity === 'error').length
    printResult({ ok: errorCount === 0, ...report }, flags, formatDoctorReport)
    if (errorCount > 0) throw new LockkeeperError(`found ${errorCount} ${errorCount === 1 ? 'error' : 'errors'}`)
  })
}

function formatDoctorReport ({ findings, protection, backups }: Report): string {
  const lines: string[] = []
  if (protection !== undefined) lines.push(formatProtection(protection))
  if (backups !== undefined) lines.push(formatBackupStatus(backups, Date.now()))
  return appendDocsCommands([...lines, formatFindings(findings)].join('\n'))
}

function formatFindings (findings: readonly Finding[]): string {
  if (findings.length === 0) return 'No problems found.'
  const indent = ' '.repeat(SEVERITY_WIDTH)
  return findings.flatMap(({ severity, code, message, remediation }) => [
    `${severity.toUpperCase().padEnd(SEVERITY_WIDTH)}[${code}] ${message}`,
    indent + formatHint(remediation, indent)
  ]).join('\n')
}

async function diagnose (flags: DoctorFlags): Promise<Report> {
  const isLocal = flags.etcdEndpoints === undefined
  // Only root may read the journal. Best effort: this host may have no systemd, or one that hangs.
  const timeout = systemClock.sleep(JOURNAL_TIMEOUT_MS).then(() => undefined)
  const serviceFacts = await Promise.race([inspectServices(), timeout])
  const refusal = isLocal ? await Promise.race([diagnoseLastStart().catch(() => undefined), timeout]) : undefined
  // Any other finding would be a consequence, and its remedy could mislead.
  if (refusal !== undefined) return { findings: [refusal] }
  const target = await resolveTarget(flags)
  const storageFinding = isLocal ? await environment.diagnoseStorage(serverMemberDir(flags.dataDir)) : undefined
  if (storageFinding !== undefined) return { findings: [storageFinding] }
  const node = isLocal ? target.node : undefined
  const memberDir = node?.memberDir
  if (node === undefined && isLocal) {
    // An empty fixed node reserves nothing until a cluster has agreed to take it.
    const emptyDir = environment.hasFixedNode ? serverMemberDir(flags.dataDir) : target.reservedDir
    if (emptyDir !== undefined) return { findings: [await diagnoseMissingMember(choosePlatform(emptyDir))] }
  }
  const platform = memberDir === undefined ? undefined : choosePlatform(memberDir, serviceFacts)
  const services = { platform, startServer: await chooseServerStart(platform) }
  const runChecks = async (cluster: Cluster): Promise<Report> =>
    runClusterChecks({ ...cluster, isComparisonRequested: flags.compareData }, await readView(cluster), services)
  const mayBeK0s = isLocal && (node === undefined || node.server?.k0s !== undefined)
  const k0sFinding = mayBeK0s ? await diagnoseK0s() : undefined
  if (k0sFinding !== undefined) {
    // The checks need certificates that k0s may not have created yet, and a configuration that may be invalid.
    const report = await withCluster(target, runChecks).catch((): Report => ({ findings: [] }))
    return addK0sFinding(report, k0sFinding)
  }
  if (platform === undefined || !existsSync(platform.memberDir.path)) return withCluster(target, runChecks)
  const report = await withCluster(target, runChecks).catch((error: unknown): Report => {
    const remediation = hasErrorCode(error, 'ClusterIdMismatch')
      ? `To start it, ${platform.remedies.start}`
      : fileErrorRemediation(error, platform.memberDir.path) ?? 'If a certificate is missing or corrupt, restore it'
    const message = `Cannot check the cluster: ${formatLine(describeError(error).message)}.`
    return { findings: [createFinding('CheckIncomplete', message, `${remediation}.`, 'error')] }
  })
  const hostFindings = await asMemberOwner(platform.memberDir, async () => runHostChecks(platform))
  // A host that the others reject sees a cluster without quorum. The remedies for that would harm a healthy one.
  const isRejected = hostFindings.some(({ code }) => code === 'HostUnrecognized')
  if (isRejected) return { findings: omitExplainedRejection(hostFindings) }
  const unread = serviceFacts === undefined ? [SYSTEMD_TIMED_OUT] : []
  return { ...report, findings: omitExplainedExit([...hostFindings, ...report.findings, ...unread]) }
}
