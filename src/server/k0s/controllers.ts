/** Lists the other controllers of a k0s cluster, and checks whether they are serving or have data. */
import { isIP } from 'node:net'
import { join } from 'node:path'
import type { ClusterView } from '../../admission/rules/types.ts'
import { requestCertified, requestVerified } from '../../api/client/http.ts'
import { identifyResponder } from '../../api/client/identify.ts'
import type { DialResult } from '../../lib/dial.ts'
import { isStarted, PEER_PORT } from '../../lib/etcd.ts'
import type { Member } from '../../lib/etcd.ts'
import { BOOLEAN, jsonParser } from '../../lib/json.ts'
import { formatUrl, isLocalAddress, listHosts, urlHost } from '../../lib/net.ts'
import { readStateFile } from '../../lib/state-file.ts'
import type { K0sConfig } from './config.ts'
import { findLocalMember } from './local-member.ts'
import { MAX_CONTROLLERS, probePeerPort } from './peer-port.ts'
import type { StartRecord } from './record-rules.ts'

const PROBE_TIMEOUT_MS = 5_000
const MAX_BODY_LENGTH = 1_024

export const DATA_PATH = '/v1beta1/k0s/data'
export const DATA_STATEMENT = { type: 'object', properties: { hasData: BOOLEAN }, required: ['hasData'] } as const
const parseDataStatement = jsonParser(DATA_STATEMENT)

/**
 * Returns the join API URLs of the other members, except for a learner that has never started.
 * @param apiPort the local controller's, which the others are assumed to share
 */
export function listOtherControllers (view: ClusterView, apiPort: number): string[] {
  const local = findLocalMember(view)
  const others = view.members.filter(member => member !== local && (!member.isLearner || isStarted(member)))
  const hosts = listHosts(others.flatMap(({ peerUrls }) => peerUrls))
  return hosts.map(host => formatUrl('https', host, apiPort)).sort().slice(0, MAX_CONTROLLERS)
}

/** Returns the peer URLs of the controllers in the record, except for those at the addresses of `members`. */
export function listFormerPeerUrls (record: StartRecord | undefined, members: readonly Member[]): string[] {
  const memberHosts = listHosts(members.flatMap(({ peerUrls }) => peerUrls))
  const hosts = listHosts(record?.otherControllers ?? []).filter(host => !memberHosts.includes(host))
  return hosts.map(host => formatUrl('https', host, PEER_PORT))
}

/**
 * Returns the state of the peer port of each controller in the record, and of each other candidate that runs etcd. Such
 * a candidate may have joined while this host was down. Never rejects.
 */
export async function dialFormerPeers (
  record: StartRecord, candidateUrls: readonly string[], peerPort = PEER_PORT
): Promise<Array<DialResult['port']>> {
  const recordedHosts = listHosts(record.otherControllers ?? [])
  const hosts = new Set([...recordedHosts, ...listHosts(candidateUrls)])
  const states = await Promise.all([...hosts].map(async host => {
    const port = await probePeerPort(host, peerPort)
    return recordedHosts.includes(host) || port === 'open' ? [port] : []
  }))
  return states.flat()
}

/** Returns the certificate of the cluster's CA in k0s's data directory, unless it is missing, empty or unreadable. */
export async function readCaCert (k0sDir: string): Promise<string | undefined> {
  const cert = await readStateFile(join(k0sDir, 'pki', 'ca.crt')).catch(() => undefined)
  return cert === '' ? undefined : cert
}

/**
 * Returns the join API URLs at which the cluster may be serving: the recorded ones, and those of other addresses,
 * which may include a new host on which k0sctl has just restored a backup.
 * @param callers the addresses that have connected to this host's peer port
 */
export function listCandidateUrls (
  record: StartRecord, config: Pick<K0sConfig, 'sans' | 'apiPort'>, callers: readonly string[] = []
): string[] {
  const addresses = [...config.sans, ...callers].filter(name => isIP(name) !== 0 && !isLocalAddress(name))
  const otherUrls = addresses.map(address => formatUrl('https', address, config.apiPort))
  return [...new Set([...record.otherControllers ?? [], ...otherUrls])].slice(0, MAX_CONTROLLERS)
}

/**
 * Reports whether a controller is serving at one of the URLs, under the CA that this host has or had. Never rejects.
 * @param k0sDir k0s's data directory
 * @param recordedCaCert in PEM format
 */
export async function isAnyControllerServing (
  urls: readonly string[], k0sDir: string, recordedCaCert: string | undefined
): Promise<boolean> {
  const caCerts = new Set([await readCaCert(k0sDir) ?? '', recordedCaCert ?? ''])
  // With an empty CA, Node would trust the public ones.
  caCerts.delete('')
  const probes = [...caCerts].flatMap(caCert => urls.map(async url => isServing(url, caCert)))
  return (await Promise.all(probes)).includes(true)
}

/**
 * Returns the URLs whose servers state that their controller has etcd data. Never rejects.
 * @param caCert the PEM CA of this host's former cluster. A server with another one is ignored.
 */
export async function findControllersWithData (urls: readonly string[], caCert: string | undefined): Promise<string[]> {
  if (caCert === undefined || caCert === '') return []
  const statements = await Promise.all(urls.map(async url => statesData(url, caCert)))
  return urls.filter((_, index) => statements[index] === true)
}

/** Behind NAT, a server's certificate lacks the address that is dialed. A statement can only cause a refusal. */
async function statesData (url: string, caCert: string): Promise<boolean> {
  const options = { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS), maxBodyLength: MAX_BODY_LENGTH }
  try {
    const { text } = await requestCertified(new URL(DATA_PATH, url), caCert, urlHost(url), options)
    return parseDataStatement(text)?.hasData === true
  } catch {
    return false
  }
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
