/** Inspects this host, mostly for the rules in src/cli/doctor/host.ts. */
import { existsSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { ClusterView, FileDescriptors } from '../../admission/rules/types.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { toDescriptors } from '../../etcd/probe/metrics.ts'
import { dial } from '../../lib/dial.ts'
import { resolveHost } from '../../lib/dns.ts'
import { ignoreExitedOrHidden } from '../../lib/errors.ts'
import { isStarted } from '../../lib/etcd.ts'
import { isLocalAddress, urlHost, urlPort } from '../../lib/net.ts'
import { readTcpConnections } from '../../lib/tcp-table.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { selectBinary } from '../../member/etcd/binary.ts'
import { findEtcdutl } from '../../member/etcd/etcdutl.ts'
import { isUnrecognized } from '../../member/identity/address-probe.ts'
import { describeUnrecognized } from '../../member/identity/addresses.ts'
import type { Platform } from '../../member/platform.ts'
import { describeFallback, readEnvFile } from '../../member/state/env-file.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { listDefragCopies } from '../../member/storage/defrag-copies.ts'
import { readFreeSpace } from '../../member/storage/disk.ts'
import { checkPackages } from '../../platforms/systemd/package-findings.ts'
import type { DoctorContext } from './context.ts'
import {
  diagnoseAddress, diagnoseDisk, diagnoseIgnoredConfig, diagnoseLastExit, diagnoseNat, diagnoseReachability
} from './host.ts'
import { diagnoseInterruption, surveyInterruption } from './interruption.ts'

/** Checks the disk, the address and the last start of the local member. */
export async function runHostChecks (platform: Platform): Promise<Finding[]> {
  const { memberDir, remedies } = platform
  const member = await readMemberFile(memberDir)
  const { exitError, fallback } = await platform.readLastStart()
  // etcd's directory may be a mount point.
  const etcdDir = existsSync(memberDir.join('etcd')) ? memberDir.join('etcd') : memberDir.path
  // Behind NAT, etcd does not listen at the peer URL.
  const listenUrls = (await readEnvFile(memberDir.lastGoodFile).catch(() => undefined))?.get('listen-peer-urls')
  const isBound = member !== undefined && member.isBehindNat !== true && listenUrls?.includes(member.peerUrl) !== false
  // A damaged record must not hide the other findings. It keeps the member from starting, which is reported below.
  const interruption = await surveyInterruption(platform).catch(() => undefined)
  const findings = interruption === undefined ? [] : diagnoseInterruption(interruption, remedies)
  const copies = (await listDefragCopies(etcdDir)).map(copy => join(etcdDir, copy))
  findings.push(...diagnoseDisk(etcdDir, await readFreeSpace(etcdDir), copies))
  // The address belongs to the original, so a copy must not be told to take it.
  if (isBound && member.original === undefined) findings.push(...diagnoseAddress(member.peerUrl, remedies))
  if (isActive(member) && await isUnrecognized(platform, member)) {
    const { message, remediation } = describeUnrecognized(platform, member)
    findings.push(createFinding('HostUnrecognized', `${message}.`, `${remediation}.`))
  }
  if (member?.isBehindNat === true && exitError === undefined) {
    findings.push(...diagnoseNat(member.peerUrl, await readTcpConnections(), remedies))
  }
  if (exitError !== undefined) findings.push(diagnoseLastExit(exitError, remedies))
  if (member?.failedFlags !== undefined) {
    findings.push(createFinding('SettingsFailed', `${describeFallback(member.failedFlags)}.`))
  }
  if (fallback !== undefined) findings.push(diagnoseIgnoredConfig(fallback, remedies))
  findings.push(...await checkPackages(platform))
  return findings
}

/** Checks that the running member on this host, if there is one, is connected to its peers in both directions. */
export async function checkReachability ({ members }: ClusterView): Promise<Finding[]> {
  const endpoints = await Promise.all(members.filter(isStarted).flatMap(member => {
    const urls = member.peerUrls.filter(url => URL.canParse(url)).slice(0, 1)
    return urls.map(async url => {
      const isPortOpen = member.peer === 'unreachable' && (await dial(url, PROBE_TIMEOUT_MS)).port === 'open'
      return { member, addresses: await resolveHost(urlHost(url)), port: urlPort(url), isPortOpen }
    })
  }))
  const peers = endpoints.filter(({ member, addresses }) => {
    return member.localUrl === undefined && !addresses.some(isLocalAddress)
  })
  const local = endpoints.find(endpoint => !peers.includes(endpoint) && endpoint.member.peer === 'member')
  return local === undefined ? [] : diagnoseReachability(local, peers, await readTcpConnections())
}

/** Counts the file descriptors of a local process, which works even if it accepts no connection. */
export async function readDescriptors (pid: string): Promise<FileDescriptors | undefined> {
  const entries = await readdir(`/proc/${pid}/fd`).catch(ignoreExitedOrHidden)
  const limits = await readFile(`/proc/${pid}/limits`, 'utf8').catch(ignoreExitedOrHidden)
  return toDescriptors(entries?.length, Number(/^Max open files +(\d+)/m.exec(limits ?? '')?.[1]))
}

/** Warns if the host of a standalone member has no etcdutl where a restore would look for it. Never rejects. */
export async function checkEtcdutl ({ node }: DoctorContext, platform: Platform | undefined): Promise<Finding[]> {
  if (platform === undefined || node?.standalone !== true) return []
  try {
    const etcd = await platform.services?.readEtcdPath() ?? (await selectBinary(undefined)).path
    if (await findEtcdutl(etcd) !== undefined) return []
    return [createFinding(
      'EtcdutlMissing',
      `A restore needs etcdutl 3.5.10 or newer, but none was found next to ${etcd} or on PATH. Without it, only ` +
      'the checksums of backups are compared.',
      `Install it from https://github.com/etcd-io/etcd/releases into ${dirname(etcd)}, executable by all users.`
    )]
  } catch {
    return [] // A search that failed or timed out does not show that it is missing.
  }
}
