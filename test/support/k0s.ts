/**
 * Emulates k0s controllers. The first controller has k0s's directory layout, an etcd with mutual TLS and a Kubernetes
 * API, but no join API. Additional controllers join through Lockkeeper, using the k0s protocol.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { decodeJoinToken, encodeJoinToken } from '../../src/api/tokens/join-token.ts'
import { hostAddresses } from '../../src/lib/net.ts'
import { issueCertificate } from '../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../src/pki/certificates.ts'
import { writePair } from '../../src/pki/files.ts'
import { startMember } from './etcd.ts'
import type { EtcdTls, MemberOptions, Teardown, TestMember } from './etcd.ts'
import { freeUrl } from './free-url.ts'
import { startKubernetes } from './kubernetes.ts'
import type { KubernetesOptions, TestKubernetes } from './kubernetes.ts'
import { ensurePkiDir } from './pki-dir.ts'
import { MEMBERS_PATH, sendRequest, startServer, temporaryDirectory } from './server.ts'
import type { TestServer } from './server.ts'
import { FatalError } from './until.ts'

export interface K0sController {
  readonly dir: string
  readonly etcd: TestMember
  readonly etcdTls: EtcdTls
  readonly kubernetes: TestKubernetes
  /** Reissues all leaf certificates, as k0s does on every start. */
  renewCertificates: (now?: Date) => Promise<void>
  /** Creates a join token, like `k0s token create --role controller`. */
  createToken: (serverUrl: string) => string
}

const LOOPBACK_NAMES = ['localhost', '127.0.0.1']

/**
 * Starts the first controller and waits until its etcd is ready.
 * @param dir the k0s data directory. Default: a temporary directory
 */
export async function startK0s (
  t: Teardown, dir?: string, etcdOptions?: Partial<MemberOptions>, kubernetesOptions?: KubernetesOptions
): Promise<K0sController> {
  dir ??= await temporaryDirectory(t)
  const pkiDir = join(dir, 'pki')
  const { clusterCa, etcdCa } = await ensurePkiDir(pkiDir)
  const kubernetes = await startKubernetes(t, clusterCa, kubernetesOptions)
  async function renewCertificates (now?: Date): Promise<void> {
    const write = async (name: string, ca: CertifiedKey, usages: Array<'server' | 'client'>): Promise<void> => {
      const names = [...LOOPBACK_NAMES, ...hostAddresses()]
      const pair = await issueCertificate(ca, { commonName: name.replace('/', '-'), names, usages }, now)
      await writePair({ cert: join(pkiDir, `${name}.crt`), key: join(pkiDir, `${name}.key`) }, pair)
    }
    await write('k0s-api', clusterCa, ['server'])
    await write('apiserver-etcd-client', etcdCa, ['client'])
    await write('etcd/server', etcdCa, ['server', 'client'])
    await write('etcd/peer', etcdCa, ['server', 'client'])
    await kubernetes.writeKubeconfig(join(pkiDir, 'admin.conf'))
  }
  await renewCertificates()
  const etcdTls = {
    ca: join(pkiDir, 'etcd', 'ca.crt'),
    cert: join(pkiDir, 'etcd', 'server.crt'),
    key: join(pkiDir, 'etcd', 'server.key')
  }
  const etcd = await startMember(t, { name: 'controller-1', tls: etcdTls, ...etcdOptions })
  await etcd.ready()
  let tokenCount = 0
  return {
    dir,
    etcd,
    etcdTls,
    kubernetes,
    renewCertificates,
    createToken (server) {
      const id = `ctrl${String(++tokenCount).padStart(2, '0')}`
      const secret = '0123456789abcdef'
      kubernetes.secrets.set(`bootstrap-token-${id}`, {
        'token-id': id,
        'token-secret': secret,
        'usage-bootstrap-controller-join': 'true',
        'usage-controller-join': 'true'
      })
      return encodeJoinToken({ server, ca: clusterCa.cert, bearer: `${id}.${secret}` })
    }
  }
}

/** Starts `lockkeeper serve --k0s` as the controller's join API. */
export async function startK0sServer (t: Teardown, k0s: K0sController): Promise<TestServer> {
  return startServer(t, { flags: [`--k0s=${k0s.dir}`, `--etcd-endpoints=${k0s.etcd.clientUrl}`] })
}

/** The request timeout and attempt limit of the join client in k0s 1.31 to 1.36. */
const REQUEST_TIMEOUT_MS = 10_000
const MAX_ATTEMPTS = 10

/**
 * Joins like `k0s controller --token-file`: requests membership, issues certificates from the CA in the response,
 * starts etcd and waits until it is ready.
 */
export async function joinAsK0s (
  t: Teardown,
  controller: { readonly etcd: Pick<TestMember, 'clientUrl'> },
  joinToken: string,
  node: string
): Promise<TestMember> {
  const peerUrl = await freeUrl('https')
  const { response } = await requestK0sMembership(joinToken, node, peerUrl)
  const decodeBase64 = (base64: string): string => Buffer.from(base64, 'base64').toString()
  const dir = await temporaryDirectory(t)
  const files = { cert: join(dir, 'server.crt'), key: join(dir, 'server.key') }
  const etcdCa: CertifiedKey = { cert: decodeBase64(response.ca.cert), key: decodeBase64(response.ca.key) }
  await writePair({ cert: join(dir, 'ca.crt'), key: join(dir, 'ca.key') }, etcdCa)
  const serverCert = await issueCertificate(etcdCa, {
    commonName: 'etcd-server', names: [...LOOPBACK_NAMES, ...hostAddresses()], usages: ['server', 'client']
  })
  await writePair(files, serverCert)
  const member = await startMember(t, {
    name: node,
    peerUrl,
    initialCluster: response.initialCluster,
    state: 'existing',
    tls: { ca: join(dir, 'ca.crt'), ...files },
    // Real k0s controllers all advertise 127.0.0.1:2379, so every client URL points to the server's local etcd.
    advertiseClientUrl: controller.etcd.clientUrl
  })
  await member.ready()
  return member
}

interface K0sMembership {
  /** All keys and certificates are in base64. */
  readonly clusterCa: CertifiedKey
  readonly response: { readonly ca: CertifiedKey, readonly initialCluster: string[] }
}

/** Sends the two requests of a joining k0s controller, with its retries. */
export async function requestK0sMembership (joinToken: string, node: string, peerUrl: string): Promise<K0sMembership> {
  const decoded = decodeJoinToken(joinToken)
  if (!decoded.ok) throw new Error(decoded.message)
  const { server, ca, bearer } = decoded.token
  async function request (method: string, path: string, body?: object): Promise<string> {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    const { status, text } = await sendRequest(server + path, { method, ca, signal }, bearer, body)
    if (status !== 200) throw new Error(`${method} ${path} returned ${status}: ${text}`)
    return text
  }
  const caResponse = await withRetries(async () => request('GET', '/v1beta1/ca'), 100, Number.POSITIVE_INFINITY)
  if (!caResponse.includes('saKey')) throw new Error('the response has no service account key')
  const requestJoin = async (): Promise<string> => request('POST', MEMBERS_PATH, { node, peerAddress: peerUrl })
  const joinResponse = await withRetries(requestJoin, 1_000, 60_000)
  const response = JSON.parse(joinResponse) as K0sMembership['response']
  return { clusterCa: JSON.parse(caResponse) as CertifiedKey, response }
}

/** Retries with exponential backoff. Like k0s, it ignores Retry-After. */
async function withRetries (
  operation: () => Promise<string>,
  initialDelayMs: number,
  maxDelayMs: number
): Promise<string> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await operation()
    } catch (error) {
      if (error instanceof FatalError || attempts === MAX_ATTEMPTS) throw error
      await sleep(Math.min(maxDelayMs, initialDelayMs * 2 ** (attempts - 1)))
    }
  }
}
