/** Gathers the inputs for the checks in src/doctor/host.ts. */
import { existsSync } from 'node:fs'
import { isStarted } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { resolveHost } from '../lib/dns.ts'
import { isLocalAddress, urlHost, urlPort } from '../lib/net.ts'
import { readStateFile } from '../lib/state-file.ts'
import { readTcpConnections } from '../lib/tcp-table.ts'
import { describeUnrecognized, isUnrecognized } from '../member/certificates/addresses.ts'
import { etcdExitPath, findRejoinCommand } from '../member/state/directory.ts'
import { describeFallback, lastGoodPath, readEnvFile } from '../member/state/env-file.ts'
import { isActive, readMemberFile } from '../member/state/member-file.ts'
import { readFreeSpace } from '../member/storage/disk.ts'
import { hasFallenBack } from '../member/systemd/fallback.ts'
import type { ServiceFailure } from '../member/systemd/systemctl.ts'
import { errorFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import {
  diagnoseAddress, diagnoseDisk, diagnoseExit, diagnoseFailedSettings, diagnoseIgnoredConfig, diagnoseNat,
  diagnoseReachability
} from './host.ts'

/**
 * Checks the disk, the address and the last exit of the local member.
 * @param failure the last failure of etcd.service
 */
export async function checkHost (memberDir: string, failure: ServiceFailure | undefined): Promise<Finding[]> {
  const command = findRejoinCommand(memberDir)
  const member = await readMemberFile(memberDir)
  // In a crash loop, the process that systemd listed has usually exited by now.
  const serviceError = failure === undefined || existsSync(`/proc/${failure.pid}`) ? undefined : failure.message
  const exitError = command === 'install member' ? serviceError : await readStateFile(etcdExitPath(memberDir))
  // etcd's directory may be a mount point.
  const etcdDir = existsSync(`${memberDir}/etcd`) ? `${memberDir}/etcd` : memberDir
  // Behind NAT, etcd does not listen at the peer URL.
  const listenUrls = (await readEnvFile(lastGoodPath(memberDir)).catch(() => undefined))?.get('listen-peer-urls')
  const isBound = member !== undefined && member.isBehindNat !== true && listenUrls?.includes(member.peerUrl) !== false
  const findings = diagnoseDisk(etcdDir, await readFreeSpace(etcdDir))
  if (isBound) findings.push(...diagnoseAddress(member.peerUrl, command))
  if (isActive(member) && await isUnrecognized(memberDir, member)) {
    const { message, remediation } = describeUnrecognized(memberDir, member)
    findings.push(errorFinding('HostUnrecognized', `${message}.`, `${remediation}.`))
  }
  if (member?.isBehindNat === true && exitError === undefined) {
    findings.push(...diagnoseNat(member.peerUrl, await readTcpConnections(), command))
  }
  if (exitError !== undefined) findings.push(diagnoseExit(exitError, command))
  if (member?.failedFlags !== undefined) findings.push(diagnoseFailedSettings(describeFallback(member.failedFlags)))
  if (command === 'install member' && await hasFallenBack()) findings.push(diagnoseIgnoredConfig())
  return findings
}

/** Checks that the running member on this host, if there is one, is connected to its peers in both directions. */
export async function checkReachability ({ members }: ClusterView): Promise<Finding[]> {
  const endpoints = await Promise.all(members.filter(isStarted).flatMap(member => {
    const urls = member.peerUrls.filter(url => URL.canParse(url)).slice(0, 1)
    return urls.map(async url => ({ member, addresses: await resolveHost(urlHost(url)), port: urlPort(url) }))
  }))
  const peers = endpoints.filter(({ member, addresses }) => {
    return member.localUrl === undefined && !addresses.some(isLocalAddress)
  })
  const local = endpoints.find(endpoint => !peers.includes(endpoint) && endpoint.member.peer === 'member')
  return local === undefined ? [] : diagnoseReachability(local, peers, await readTcpConnections())
}
