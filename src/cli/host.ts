/** Gathers the inputs for the checks in src/diagnostics/host.ts. */
import { constants, existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { isStarted } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { Finding } from '../diagnostics/findings.ts'
import { diagnoseAddress, diagnoseDisk, diagnoseExit, diagnoseReachability } from '../diagnostics/host.ts'
import { readFreeSpace } from '../etcd/storage/disk.ts'
import type { ServiceFailure } from '../install/systemd.ts'
import { resolveHost } from '../lib/dns.ts'
import { isLocalAddress, urlHost, urlPort } from '../lib/net.ts'
import { readTcpConnections } from '../lib/tcp-table.ts'
import { etcdExitPath, findRejoinCommand } from '../member/directory.ts'
import { lastGoodPath } from '../member/env-file.ts'
import { readMemberFile } from '../member/state-file.ts'

/**
 * Checks the disk, the address and the last exit of the local member.
 * @param failure the last failure of etcd.service
 */
export async function checkHost (memberDir: string, failure: ServiceFailure | undefined): Promise<Finding[]> {
  const command = findRejoinCommand(memberDir)
  const member = await readMemberFile(memberDir)
  // In a crash loop, the process that systemd listed has usually exited by now.
  const serviceError = failure === undefined || existsSync(`/proc/${failure.pid}`) ? undefined : failure.message
  const exitError = command === 'join' ? await readMemberText(etcdExitPath(memberDir)) : serviceError
  // etcd's directory may be a mount point.
  const etcdDir = existsSync(`${memberDir}/etcd`) ? `${memberDir}/etcd` : memberDir
  // With --listen-peer-urls, the peer URL may reach this host through NAT.
  const listenUrls = /^ETCD_LISTEN_PEER_URLS=(.*)/m.exec(await readMemberText(lastGoodPath(memberDir)) ?? '')?.[1]
  const isBound = member !== undefined && listenUrls?.includes(member.peerUrl) !== false
  return [
    ...diagnoseDisk(etcdDir, await readFreeSpace(etcdDir)),
    ...isBound ? diagnoseAddress(member.peerUrl, command) : [],
    ...exitError === undefined ? [] : [diagnoseExit(exitError, command)]
  ]
}

/** Best effort. Without O_NONBLOCK, a FIFO would hang the command. */
async function readMemberText (path: string): Promise<string | undefined> {
  return readFile(path, { encoding: 'utf8', flag: constants.O_RDONLY | constants.O_NONBLOCK }).catch(() => undefined)
}

/** Checks that the running member on this host, if there is one, is connected to its peers in both directions. */
export async function checkReachability ({ members }: ClusterView): Promise<Finding[]> {
  const endpoints = await Promise.all(members.filter(isStarted).flatMap(member => {
    const urls = member.peerUrls.filter(url => URL.canParse(url)).slice(0, 1)
    return urls.map(async url => ({ member, addresses: await resolveHost(urlHost(url)), port: urlPort(url) }))
  }))
  const peers = endpoints.filter(({ addresses }) => !addresses.some(isLocalAddress))
  const local = endpoints.find(endpoint => !peers.includes(endpoint) && endpoint.member.peer === 'member')
  return local === undefined ? [] : diagnoseReachability(local, peers, await readTcpConnections())
}
