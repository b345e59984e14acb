/** The demo's etcd members, which run on loopback without TLS. */
import { join } from 'node:path'
import { buildMemberArgs } from '../src/etcd/flags.ts'
import { fetchUnverifiedMembers } from '../src/etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../src/etcd/probe/http-client.ts'
import { findFreePort } from '../src/member/etcd/free-port.ts'
import type { EtcdExit } from '../src/member/etcd/spawn.ts'
import type { Sandbox } from './sandbox.ts'

const REQUEST_TIMEOUT_MS = 500

export interface DemoMember {
  readonly name: string
  readonly peerUrl: string
  readonly clientUrl: string
}

/** The cluster membership as reported by one member. */
export interface ReportedMembership {
  readonly clusterId: string
  readonly voterCount: number
  /** Whether the reporting member is a voter. */
  readonly isVoter: boolean
}

/** Allocates free ports for a new member. */
export async function allocateMember (name: string): Promise<DemoMember> {
  return {
    name,
    peerUrl: `http://127.0.0.1:${await findFreePort()}`,
    clientUrl: `http://127.0.0.1:${await findFreePort()}`
  }
}

/**
 * Runs a member's etcd process until it exits.
 * @param initialCluster the `name=url` entries of the cluster to join, or undefined to bootstrap a new cluster
 */
export async function runDemoMember (
  { directory, etcdBinary, run }: Sandbox,
  member: DemoMember,
  initialCluster?: readonly string[]
): Promise<EtcdExit> {
  return run(member.name, [
    etcdBinary,
    ...buildMemberArgs({ ...member, dataDir: join(directory, member.name), tls: undefined }),
    `--initial-cluster=${(initialCluster ?? [`${member.name}=${member.peerUrl}`]).join(',')}`,
    `--initial-cluster-state=${initialCluster === undefined ? 'new' : 'existing'}`
  ], 'SIGKILL')
}

/** Returns the error in etcd's last log line if that line is JSON (the default since 3.5), or else the whole line. */
export function extractLastError ({ lastLines }: EtcdExit): string {
  const lastLine = lastLines.at(-1) ?? ''
  return /"error":"(?:[^"]*: )?([^"]+)"/.exec(lastLine)?.[1] ?? lastLine
}

/** Fetches the membership from a member's peer port. Returns undefined if the member is not part of a cluster yet. */
export async function fetchMembership (
  client: EtcdHttpClient, { peerUrl }: DemoMember
): Promise<ReportedMembership | undefined> {
  const response = await fetchUnverifiedMembers(client, peerUrl, REQUEST_TIMEOUT_MS)
  if (response === undefined) return undefined
  const voters = response.members.filter(({ isLearner }) => isLearner !== true)
  return {
    clusterId: response.clusterId,
    voterCount: voters.length,
    // A learner reports itself as a voter until it catches up on the Raft log. Its client URLs arrive through the same
    // log, so their presence shows that the role is accurate.
    isVoter: voters.some(({ peerURLs, clientURLs }) => peerURLs.includes(peerUrl) && clientURLs !== undefined)
  }
}
