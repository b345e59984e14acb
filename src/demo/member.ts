/** An etcd member on loopback, without TLS. */
import { join } from 'node:path'
import { buildMemberArgs } from '../etcd/process/flags.ts'
import { fetchPeerMembers } from '../etcd/probe/peer-port.ts'
import type { EtcdHttpClient } from '../etcd/probe/peer-port.ts'
import type { EtcdExit } from '../etcd/process/spawn.ts'
import { findFreePort } from '../lib/free-port.ts'
import type { Stage } from './sandbox.ts'

export interface DemoMember {
  readonly name: string
  readonly peerUrl: string
  readonly clientUrl: string
}

export async function newMember (name: string): Promise<DemoMember> {
  return {
    name,
    peerUrl: `http://127.0.0.1:${await findFreePort()}`,
    clientUrl: `http://127.0.0.1:${await findFreePort()}`
  }
}

/**
 * Runs the member's etcd until it ends.
 * @param initialCluster the members of the cluster to join, `name=url` each; without them a new cluster begins
 */
export async function runMember (
  { folder, etcd, run }: Stage,
  member: DemoMember,
  initialCluster?: readonly string[]
): Promise<EtcdExit> {
  return run(member.name, [
    etcd,
    ...buildMemberArgs({ ...member, dataDir: join(folder, member.name), tls: undefined }),
    `--initial-cluster=${(initialCluster ?? [`${member.name}=${member.peerUrl}`]).join(',')}`,
    `--initial-cluster-state=${initialCluster === undefined ? 'new' : 'existing'}`
  ], 'SIGKILL')
}

/** Just the error if etcd logs JSON, which is the default from 3.5 on; else the whole last line. */
export function whyEnded ({ lastLines }: EtcdExit): string {
  const last = lastLines.at(-1) ?? ''
  return /"error":"(?:[^"]*: )?([^"]+)"/.exec(last)?.[1] ?? last
}

/** What a member knows about its cluster. */
export interface Sight {
  readonly clusterId: string
  readonly voters: number
  /** Whether the member itself is one of them. */
  readonly isVoter: boolean
}

const LOOK_TIMEOUT_MS = 500

/** @returns undefined while the member is in no cluster */
export async function look (peerPorts: EtcdHttpClient, { peerUrl }: DemoMember): Promise<Sight | undefined> {
  const seen = await fetchPeerMembers(peerPorts, peerUrl, LOOK_TIMEOUT_MS)
  if (seen === undefined) return undefined
  const voters = seen.members.filter(({ isLearner }) => isLearner !== true)
  // A member that lags behind the cluster's log takes itself for a voter. Its client URLs come with that log.
  return {
    clusterId: seen.clusterId,
    voters: voters.length,
    isVoter: voters.some(({ peerURLs, clientURLs }) => peerURLs.includes(peerUrl) && clientURLs !== undefined)
  }
}
