/** Asks a host's etcd directly, so that no observation depends on Lockkeeper. */
import type { AuditedHost } from './site.ts'

/** The prefix of the keys that a cluster must keep. */
export const KEY_PREFIX = '/acknowledged/'
/** etcdctl prints IDs as numbers that a double cannot hold. */
const ID_FIELD = /"(cluster_id|member_id|ID)":(\d+)/g

export interface ListedMember {
  readonly id: string
  readonly address: string
  readonly isLearner: boolean
}

export interface MemberList {
  readonly clusterId: string
  readonly members: readonly ListedMember[]
}

interface Response {
  readonly header: { readonly cluster_id: string }
  readonly members?: ReadonlyArray<{ ID: string, peerURLs: string[], isLearner?: boolean }>
  readonly kvs?: ReadonlyArray<{ key: string }>
}

/** Returns an `etcdctl` command with the credentials of the host's own member, which work under any CA. */
export function formatEtcdctl ({ address, memberDir }: AuditedHost, timeout = '3s'): string {
  const pki = `${memberDir}/pki`
  // etcdctl retries a closed port until its timeout.
  return `: < /dev/tcp/${address}/2379 && etcdctl --endpoints=https://${address}:2379 --command-timeout=${timeout} ` +
    `--cacert=${pki}/ca.crt --cert=${pki}/etcd.crt --key=${pki}/etcd.key`
}

/** Returns undefined if the call fails. */
async function call (host: AuditedHost, args: string): Promise<Response | undefined> {
  const { code, output } = await host.run(`${formatEtcdctl(host)} --write-out=json ${args}`)
  const json = /^\{"header".*/m.exec(output)?.[0]
  if (code !== 0 || json === undefined) return undefined
  const toHex = (_field: string, name: string, id: string): string => `"${name}":"${BigInt(id).toString(16)}"`
  return JSON.parse(json.replace(ID_FIELD, toHex)) as Response
}

/** Writes a key, and returns the ID of the cluster that has acknowledged it. */
export async function put (host: AuditedHost, key: string): Promise<string | undefined> {
  return (await call(host, `put ${key} written`))?.header.cluster_id
}

/** Lists the keys under {@link KEY_PREFIX}, by a read that needs quorum. */
export async function listKeys (host: AuditedHost): Promise<string[] | undefined> {
  const response = await call(host, `get --prefix --keys-only ${KEY_PREFIX}`)
  return response && (response.kvs ?? []).map(({ key }) => Buffer.from(key, 'base64').toString())
}

/** Lists the members, by a read that needs quorum. */
export async function listMembers (host: AuditedHost): Promise<MemberList | undefined> {
  const response = await call(host, 'member list')
  const members = response?.members?.map(({ ID, peerURLs: [url = ''], isLearner = false }) =>
    ({ id: ID, address: new URL(url).hostname, isLearner }))
  return response && { clusterId: response.header.cluster_id, members: members ?? [] }
}
