/** Describes an etcd that another tool has set up, and reads from it with curl, through etcd's JSON gateway. */
import { join } from 'node:path'
import { createCa, issueCertificate } from '../../../src/pki/certificates.ts'
import { writePair } from '../../../src/pki/files.ts'
import { etcdCaFiles } from '../../../src/pki/trust/layout.ts'

/** For peers, `tls` is --peer-auto-tls, because etcd requires a certificate as soon as it has a CA. */
export type Security = 'http' | 'tls' | 'mutual-tls'

export interface Setup {
  readonly clients: Security
  readonly peers: Security
  readonly hasAuth: boolean
  /** `plain-loopback` serves the network, and also plain HTTP on loopback, where the server is attached. */
  readonly reach: 'network' | 'loopback' | 'plain-loopback'
  readonly servesV2?: boolean
  /** Whether the server has no --etcd-ca, and so can verify no member. */
  readonly isUnverified?: boolean
  /** Whether the server has no --pki-dir, so that joiners need --cert-dir. */
  readonly lacksCaKey?: boolean
}

interface Node {
  readonly name: string
  readonly address: string
}

/** Runs a program on a host, and returns its output. Rejects if it fails. */
export type Exec = (command: readonly string[]) => Promise<string>

export const ROOT_LOGIN = { name: 'root', password: 'secret' }

/**
 * Writes a CA, one certificate for all members, and one for a client, in cfssl's layout. The subdirectory `kubeadm` has
 * the same CA in that tool's layout.
 */
export async function writePki (directory: string, members: readonly Node[]): Promise<void> {
  const ca = await createCa('their-ca')
  const names = ['127.0.0.1', ...members.map(({ address }) => address)]
  const pairs = {
    ca,
    etcd: await issueCertificate(ca, { organization: 'etcd members', names, usages: ['server', 'client'] }),
    // With authentication, the gateway rejects a certificate that has a common name.
    client: await issueCertificate(ca, { organization: 'clients', names: ['client'], usages: ['client'] })
  }
  await writePair(etcdCaFiles(join(directory, 'kubeadm')), ca)
  for (const [name, pair] of Object.entries(pairs)) {
    await writePair({ cert: join(directory, `${name}.pem`), key: join(directory, `${name}-key.pem`) }, pair)
  }
}

function schemeOf (security: Security): string {
  return security === 'http' ? 'http' : 'https'
}

/** Returns the URL at which a member's own host reaches it. */
export function localUrl ({ clients, reach }: Setup): string {
  return `${reach === 'plain-loopback' ? 'http' : schemeOf(clients)}://127.0.0.1:2379`
}

/** Returns the flags of one of the `members` of a new cluster, apart from --data-dir. */
export function listEtcdFlags (setup: Setup, self: Node, members: readonly Node[], pkiDir: string): string[] {
  const peerUrl = ({ address }: Node): string => `${schemeOf(setup.peers)}://${address}:2380`
  const networkUrls = setup.reach === 'loopback' ? [] : [`${schemeOf(setup.clients)}://${self.address}:2379`]
  const pair = (prefix: string): string[] =>
    [`--${prefix}cert-file=${pkiDir}/etcd.pem`, `--${prefix}key-file=${pkiDir}/etcd-key.pem`]
  const mutual = (prefix: string): string[] =>
    [...pair(prefix), `--${prefix}trusted-ca-file=${pkiDir}/ca.pem`, `--${prefix}client-cert-auth`]
  return [
    `--name=their-${self.name}`,
    `--initial-cluster=${members.map(member => `their-${member.name}=${peerUrl(member)}`).join(',')}`,
    `--listen-peer-urls=${peerUrl(self)}`,
    `--initial-advertise-peer-urls=${peerUrl(self)}`,
    `--listen-client-urls=${[...networkUrls, localUrl(setup)].join(',')}`,
    `--advertise-client-urls=${networkUrls[0] ?? localUrl(setup)}`,
    ...{ 'http': [], 'tls': pair(''), 'mutual-tls': mutual('') }[setup.clients],
    ...{ 'http': [], 'tls': ['--peer-auto-tls'], 'mutual-tls': mutual('peer-') }[setup.peers],
    ...setup.servesV2 === true ? ['--enable-v2'] : []
  ]
}

/** Returns the options that attach a server to the member on its own host. The password is in `pkiDir/password`. */
export function listServerFlags (setup: Setup, pkiDir: string): string[] {
  const endpoint = localUrl(setup)
  const flags = [`--etcd-endpoints=${endpoint}`]
  const pair = (prefix: string): string[] =>
    [`--etcd-${prefix}cert=${pkiDir}/etcd.pem`, `--etcd-${prefix}key=${pkiDir}/etcd-key.pem`]
  const hasCa = setup.clients !== 'http' || setup.peers === 'mutual-tls'
  if (setup.isUnverified === true) flags.push(`--pki-dir=${pkiDir}/kubeadm`)
  else if (setup.lacksCaKey === true) flags.push(`--etcd-ca=${pkiDir}/ca.pem`)
  else if (hasCa) flags.push(`--etcd-ca=${pkiDir}/ca.pem`, `--pki-dir=${pkiDir}`)
  if (endpoint.startsWith('https:') && setup.clients === 'mutual-tls') flags.push(...pair(''))
  if (setup.peers === 'mutual-tls') flags.push(...pair('peer-'))
  if (setup.hasAuth) flags.push(`--etcd-username=${ROOT_LOGIN.name}`, `--etcd-password-file=${pkiDir}/password`)
  return flags
}

/** Returns the options of curl for a client that has what the cluster demands, and no more. */
export function listClientOptions ({ clients }: Setup, pkiDir: string): string[] {
  const pair = ['--cert', `${pkiDir}/client.pem`, '--key', `${pkiDir}/client-key.pem`]
  return ['--cacert', `${pkiDir}/ca.pem`, ...clients === 'mutual-tls' ? pair : []]
}

/** Sends a request with curl. Rejects unless the status is 200. */
export async function curl (exec: Exec, url: string, options: readonly string[], body?: object): Promise<string> {
  const data = body === undefined ? [] : ['--data', JSON.stringify(body)]
  return exec(['curl', '--silent', '--show-error', '--fail', '--max-time', '20', ...options, ...data, url])
}

export const KEY = Buffer.from('key').toString('base64')
export const VALUE = Buffer.from('their secret').toString('base64')

/** Writes {@link KEY}, and enables authentication if the setup has it. Idempotent until that has succeeded. */
export async function populate (exec: Exec, setup: Setup, pkiDir: string): Promise<true> {
  const post = async (path: string, body: object): Promise<string> =>
    curl(exec, `${localUrl(setup)}/v3/${path}`, listClientOptions(setup, pkiDir), body)
  await post('kv/put', { key: KEY, value: VALUE })
  if (!setup.hasAuth) return true
  await post('auth/user/add', ROOT_LOGIN)
  await post('auth/user/grant', { user: ROOT_LOGIN.name, role: 'root' })
  await post('auth/enable', {})
  return true
}

/** Returns the etcd flags that an error tells the operator to append. */
export function findRemedy (message: string): string[] | undefined {
  return /append: -- (.+)$/.exec(message)?.[1]?.split(' ')
}
