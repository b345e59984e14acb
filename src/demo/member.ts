/** An etcd member on loopback, without TLS. */
import { join } from 'node:path'
import { memberFlags } from '../etcd/process/flags.ts'
import { membersAt } from '../etcd/probe/peer-port.ts'
import type { PeerPorts } from '../etcd/probe/peer-port.ts'
import type { EtcdEnd } from '../etcd/process/spawn.ts'
import { freePort } from '../lib/free-port.ts'
import type { Stage } from './sandbox.ts'

export interface DemoMember {
  readonly name: string
  readonly peerUrl: string
  readonly clientUrl: string
}

export async function newMember (name: string): Promise<DemoMember> {
  return {
    name,
    peerUrl: `http://127.0.0.1:${await freePort()}`,
    clientUrl: `http://127.0.0.1:${await freePort()}`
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
): Promise<EtcdEnd> {
  return run(member.name, [
    etcd,
    ...memberFlags({ ...member, dataDir: join(folder, member.name), tls: undefined }),
    `--initial-cluster=${(initialCluster ?? [`${member.name}=${member.peerUrl}`]).join(',')}`,
    `--initial-cluster-state=${initialCluster === undefined ? 'new' : 'existing'}`
  ], 'SIGKILL')
}

/** Just the error if etcd logs JSON, which is the default from 3.5 on; else the whole last line. */
export function whyEnded ({ lastLines }: EtcdEnd): string {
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
export async function look (peerPorts: PeerPorts, { peerUrl }: DemoMember): Promise<Sight | undefined> {
  const seen = await membersAt(peerPorts, peerUrl, LOOK_TIMEOUT_MS)
  if (seen === undefined) return undefined
  const voters = seen.members.filter(({ isLearner }) => isLearner !== true)
  // A member that lags behind the cluster's log takes itself for a voter. Its client URLs come with that log.
  return {
    clusterId: seen.clusterId,
    voters: voters.length,
    isVoter: voters.some(({ peerURLs, clientURLs }) => peerURLs.includes(peerUrl) && clientURLs !== undefined)
  }
}
