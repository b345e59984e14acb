/** Lists the other controllers of a k0s cluster, and checks whether one of them is serving. */
import { join } from 'node:path'
import type { ClusterView } from '../admission/rules/types.ts'
import { requestVerified } from '../api/http.ts'
import { identifyResponder } from '../api/identify.ts'
import { isStarted } from '../lib/etcd.ts'
import { formatUrl, listHosts } from '../lib/net.ts'
import { readStateFile } from '../lib/state-file.ts'
import { findLocalMember } from './local-member.ts'
import type { StartRecord } from './record-rules.ts'

const PROBE_TIMEOUT_MS = 5_000
/** Far more than any real cluster has. */
const MAX_URLS = 32

/**
 * Returns the join API URLs of the other members, except for a learner that has never started.
 * @param apiPort the local controller's, which the others are assumed to share
 */
export function listOtherControllers (view: ClusterView, apiPort: number): string[] {
  const local = findLocalMember(view)
  const others = view.members.filter(member => member !== local && (!member.isLearner || isStarted(member)))
  const hosts = listHosts(others.flatMap(({ peerUrls }) => peerUrls))
  return hosts.map(host => formatUrl('https', host, apiPort)).sort().slice(0, MAX_URLS)
}

/** Returns the certificate of the cluster's CA in k0s's data directory, unless it is missing, empty or unreadable. */
export async function readCaCert (k0sDir: string): Promise<string | undefined> {
  const cert = await readStateFile(join(k0sDir, 'pki', 'ca.crt')).catch(() => undefined)
  return cert === '' ? undefined : cert
}

/**
 * Reports whether one of the recorded controllers is serving, under the CA that this host has or had. Never rejects.
 * @param k0sDir k0s's data directory
 */
export async function isOtherControllerServing (record: StartRecord | undefined, k0sDir: string): Promise<boolean> {
  const urls = record?.otherControllers?.slice(0, MAX_URLS) ?? []
  const caCerts = new Set([await readCaCert(k0sDir) ?? '', record?.caCert ?? ''])
  // With an empty CA, Node would trust the public ones.
  caCerts.delete('')
  const probes = [...caCerts].flatMap(caCert => urls.map(async url => isServing(url, caCert)))
  return (await Promise.all(probes)).includes(true)
}

async function isServing (url: string, caCert: string): Promise<boolean> {
  const options = { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS), skipBody: true }
  try {
    const response = await requestVerified(new URL('/readyz', url), caCert, options)
    const responder = identifyResponder(response)
    // k0s runs its own join API only beside a voter. Lockkeeper keeps running without one, and is then not ready.
    return responder === 'k0s' || (responder === 'lockkeeper' && response.status === 200)
  } catch {
    return false
  }
}
