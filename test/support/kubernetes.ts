/** A fake Kubernetes API server that serves Secrets, the kube-system namespace and the client CA over mutual TLS. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import { issueCertificate } from '../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../src/pki/certificates.ts'
import type { Teardown } from './etcd.ts'

export interface TestKubernetes {
  /** Writes a kubeconfig with the CA and a new client certificate, as k0s does at every start. */
  writeKubeconfig: (file: string) => Promise<void>
  /** The decoded data of each Secret, keyed by name. */
  readonly secrets: Map<string, Readonly<Record<string, string>>>
  /** The UID of the kube-system namespace, which identifies a cluster. */
  clusterUid: string
  /** The CA certificates that the cluster's API servers have published. */
  clientCas: string
  /** The `status` of each of k0s's EtcdMember objects. */
  etcdMembers: readonly unknown[]
  /** The method and URL of each request received. */
  readonly calls: readonly string[]
  /** Injects faults: 200 serves requests normally, 0 makes them hang, and any other status makes them fail. */
  responseStatus: number
}

export interface KubernetesOptions {
  readonly port?: number
  readonly clusterUid?: string
}

const NAMESPACE_PATH = '/api/v1/namespaces/kube-system'
const SECRETS_PATH = `${NAMESPACE_PATH}/secrets`
const CLIENT_CA_PATH = `${NAMESPACE_PATH}/configmaps/extension-apiserver-authentication`
const ETCD_MEMBERS_PATH = '/apis/etcd.k0sproject.io/v1beta1/etcdmembers'
const TOKEN_TYPE = 'bootstrap.kubernetes.io/token'

/** Starts the fake API server with a certificate from `ca`, and stops it on teardown. */
export async function startKubernetes (
  t: Teardown, ca: CertifiedKey, { port = 0, clusterUid = randomUUID() }: KubernetesOptions = {}
): Promise<TestKubernetes> {
  const calls: string[] = []
  const kubernetes: TestKubernetes = {
    secrets: new Map(),
    clusterUid,
    clientCas: ca.cert,
    etcdMembers: [],
    calls,
    responseStatus: 200,
    async writeKubeconfig (file) {
      const { cert, key } = await issueCertificate(ca, {
        commonName: 'kubernetes-admin', names: [], usages: ['client']
      })
      const base64 = (pem: string): string => Buffer.from(pem).toString('base64')
      await writeFile(file, `apiVersion: v1
clusters:
- cluster:
    server: https://localhost:${(server.address() as AddressInfo).port}
    certificate-authority-data: ${base64(ca.cert)}
  name: local
contexts:
- context: {cluster: local, namespace: default, user: user}
  name: Default
current-context: Default
kind: Config
preferences: {}
users:
- name: user
  user:
    client-certificate-data: ${base64(cert)}
    client-key-data: ${base64(key)}
`, { mode: 0o600 })
    }
  }
  const certificate = await issueCertificate(ca, { commonName: 'kubernetes', names: ['localhost'], usages: ['server'] })
  const tls = { ...certificate, ca: ca.cert, requestCert: true, rejectUnauthorized: true }
  const server = https.createServer(tls, (request, response) => {
    calls.push(`${request.method} ${request.url}`)
    let body = ''
    request.setEncoding('utf8').on('data', (chunk: string) => { body += chunk }).on('end', () => {
      if (kubernetes.responseStatus === 0) return
      const url = new URL(request.url ?? '', 'https://localhost')
      const { status, content } = kubernetes.responseStatus === 200
        ? serve(kubernetes, request.method ?? '', url, body)
        : errorResponse(kubernetes.responseStatus)
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(content))
    })
  })
  server.listen(port)
  await once(server, 'listening')
  t.teardown(() => {
    server.close()
    server.closeAllConnections()
  })
  return kubernetes
}

interface ApiResponse {
  readonly status: number
  readonly content: object
}

interface NewSecret {
  readonly type: string
  readonly metadata: { readonly name: string }
  readonly stringData: Readonly<Record<string, string>>
}

function serve (kubernetes: TestKubernetes, method: string, url: URL, body: string): ApiResponse {
  const { secrets, clusterUid, clientCas } = kubernetes
  const { pathname, searchParams } = url
  if (method === 'GET' && pathname === NAMESPACE_PATH) {
    const metadata = { name: 'kube-system', uid: clusterUid }
    return { status: 200, content: { apiVersion: 'v1', kind: 'Namespace', metadata } }
  }
  if (method === 'GET' && pathname === CLIENT_CA_PATH) {
    return { status: 200, content: { apiVersion: 'v1', kind: 'ConfigMap', data: { 'client-ca-file': clientCas } } }
  }
  if (method === 'GET' && pathname === ETCD_MEMBERS_PATH) {
    return { status: 200, content: { items: kubernetes.etcdMembers.map(status => ({ status })) } }
  }
  if (method === 'GET' && pathname === SECRETS_PATH && searchParams.get('fieldSelector') === `type=${TOKEN_TYPE}`) {
    const items = [...secrets].map(([name, data]) => secretObject(name, data))
    return { status: 200, content: { apiVersion: 'v1', kind: 'SecretList', metadata: { resourceVersion: '1' }, items } }
  }
  if (method === 'POST' && pathname === SECRETS_PATH) {
    const { type, metadata, stringData } = JSON.parse(body) as NewSecret
    if (secrets.has(metadata.name)) return errorResponse(409)
    if (type !== TOKEN_TYPE) return errorResponse(422)
    secrets.set(metadata.name, stringData)
    return { status: 201, content: secretObject(metadata.name, stringData) }
  }
  if (method === 'DELETE' && secrets.delete(pathname.slice(SECRETS_PATH.length + 1))) {
    return { status: 200, content: { apiVersion: 'v1', kind: 'Status', metadata: {}, status: 'Success' } }
  }
  return errorResponse(404)
}

function secretObject (name: string, data: Readonly<Record<string, string>>): object {
  return {
    apiVersion: 'v1',
    kind: 'Secret',
    type: TOKEN_TYPE,
    metadata: { name, namespace: 'kube-system', creationTimestamp: '2026-01-01T00:00:00Z' },
    data: Object.fromEntries(Object.entries(data).map(([key, text]) => [key, Buffer.from(text).toString('base64')]))
  }
}

function errorResponse (code: number): ApiResponse {
  const message = `request rejected with status ${code}`
  return { status: code, content: { apiVersion: 'v1', kind: 'Status', metadata: {}, status: 'Failure', message, code } }
}
