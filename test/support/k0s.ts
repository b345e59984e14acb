/**
 * A k0s controller whose own join API is off: its data directory as k0s lays it out, its etcd with mutual TLS, and its
 * Kubernetes API. And controllers that join as k0s's do.
 */
import https from 'node:https'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { hostAddresses } from '../../src/lib/net.ts'
import { issueCertificate } from '../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../src/pki/certificates.ts'
import { writePair } from '../../src/pki/files.ts'
import { ensurePki } from '../../src/pki/layout.ts'
import { decodeJoinToken, encodeJoinToken } from '../../src/tokens/join-token.ts'
import { startMember } from './etcd.ts'
import type { EtcdTls, MemberOptions, Teardown, TestMember } from './etcd.ts'
import { freeUrl } from './free-url.ts'
import { startKubernetes } from './kubernetes.ts'
import type { TestKubernetes } from './kubernetes.ts'
import { temporaryDirectory } from './server.ts'

export interface K0sController {
  readonly dir: string
  readonly etcd: TestMember
  readonly etcdTls: EtcdTls
  readonly kubernetes: TestKubernetes
  /** Issues all certificates again, as k0s does at every start. */
  renewCertificates: (now?: Date) => Promise<void>
  /** `k0s token create --role controller` */
  createToken: (serverUrl: string) => string
}

const LOCAL = ['localhost', '127.0.0.1']

/** @param dir default: a temporary directory */
export async function startK0s (
  t: Teardown, dir?: string, etcdOptions?: Partial<MemberOptions>
): Promise<K0sController> {
  dir ??= await temporaryDirectory(t)
  const pkiDir = join(dir, 'pki')
  const { clusterCa, etcdCa } = await ensurePki(pkiDir)
  const kubernetes = await startKubernetes(t, clusterCa)
  async function renewCertificates (now?: Date): Promise<void> {
    const write = async (name: string, ca: CertifiedKey, usages: Array<'server' | 'client'>): Promise<void> => {
      const names = [...LOCAL, ...hostAddresses()]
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
  let made = 0
  return {
    dir,
    etcd,
    etcdTls,
    kubernetes,
    renewCertificates,
    createToken (server) {
      const id = `ctrl${String(++made).padStart(2, '0')}`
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

/** The time that a k0s client allows a request, and how often it tries (k0s 1.31 to 1.36). */
const ATTEMPT_MS = 10_000
const MAX_ATTEMPTS = 10

export interface K0sJoiner {
  readonly member: TestMember
  /** How often it had to ask to be let in. */
  readonly attempts: number
}

/**
 * Joins as `k0s controller --token-file` does, with certificates that it issues from the CA in the answer, and waits
 * until its etcd is ready.
 */
export async function joinAsK0s (
  t: Teardown,
  controller: { readonly etcd: Pick<TestMember, 'clientUrl'> },
  joinToken: string,
  node: string
): Promise<K0sJoiner> {
  const decoded = decodeJoinToken(joinToken)
  if (!decoded.ok) throw new Error(decoded.message)
  const { server, ca, bearer } = decoded.token
  const ask = async (method: string, path: string, body?: object): Promise<string> => new Promise((resolve, reject) => {
    // k0s sends no Content-Type, and ignores Retry-After.
    const headers = { accept: 'application/json', authorization: `Bearer ${bearer}` }
    const options = { method, ca, agent: false, signal: AbortSignal.timeout(ATTEMPT_MS), headers }
    const request = https.request(server + path, options, response => {
      let text = ''
      response.setEncoding('utf8').on('data', (chunk: string) => { text += chunk }).on('error', reject)
      response.on('end', () => {
        if (response.statusCode === 200) resolve(text)
        else reject(new Error(`${response.statusCode}: ${text}`))
      })
    })
    request.on('error', reject)
    request.end(body === undefined ? undefined : `${JSON.stringify(body)}\n`)
  })
  const clusterCa = await withRetries(async () => ask('GET', '/v1beta1/ca'), 100, Number.POSITIVE_INFINITY)
  if (!clusterCa.result.includes('saKey')) throw new Error('the answer has no service account key')
  const peerUrl = await freeUrl('https')
  const askToJoin = async (): Promise<string> => ask('POST', '/v1beta1/etcd/members', { node, peerAddress: peerUrl })
  const { result, attempts } = await withRetries(askToJoin, 1_000, 60_000)
  const answer = JSON.parse(result) as { ca: CertifiedKey, initialCluster: string[] }
  const pem = (base64: string): string => Buffer.from(base64, 'base64').toString()
  const dir = await temporaryDirectory(t)
  const files = { cert: join(dir, 'server.crt'), key: join(dir, 'server.key') }
  const etcdCa: CertifiedKey = { cert: pem(answer.ca.cert), key: pem(answer.ca.key) }
  await writePair({ cert: join(dir, 'ca.crt'), key: join(dir, 'ca.key') }, etcdCa)
  await writePair(files, await issueCertificate(etcdCa, { commonName: 'etcd-server', names: LOCAL, usages: ['server', 'client'] }))
  const member = await startMember(t, {
    name: node,
    peerUrl,
    initialCluster: answer.initialCluster,
    state: 'existing',
    tls: { ca: join(dir, 'ca.crt'), ...files },
    // On hosts of their own all advertise 127.0.0.1:2379, where the server reaches only its own etcd.
    advertiseClientUrl: controller.etcd.clientUrl
  })
  await member.ready()
  return { member, attempts }
}

async function withRetries (
  run: () => Promise<string>,
  baseMs: number,
  mostMs: number
): Promise<{ result: string, attempts: number }> {
  for (let attempts = 1; ; attempts++) {
    try {
      return { result: await run(), attempts }
    } catch (error) {
      if (attempts === MAX_ATTEMPTS) throw error
      await pause(Math.min(mostMs, baseMs * 2 ** (attempts - 1)))
    }
  }
}
