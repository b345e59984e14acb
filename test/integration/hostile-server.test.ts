/** Runs our clients in child processes, against servers that they must not trust or wait for. */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import http from 'node:http'
import https from 'node:https'
import { connect } from 'node:net'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Test } from 'tap'
import { encodeJoinToken } from '../../src/api/tokens/join-token.ts'
import { createCa, issueCertificate } from '../../src/pki/certificates.ts'
import { REPO_ROOT } from '../support/executable.ts'
import { freeUrl } from '../support/free-url.ts'
import { MEMBERS_PATH, runJoin, temporaryDirectory } from '../support/server.ts'

// Every child process inherits this. This process opens no TLS connection.
process.env['NODE_TLS_REJECT_UNAUTHORIZED'] = '0'

const [serverCa, otherCa] = [await createCa('server'), await createCa('other')]
const pair = await issueCertificate(serverCa, { commonName: 'api', names: ['127.0.0.1'], usages: ['server'] })

async function listen (t: Test, server: http.Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => { server.close().closeAllConnections() })
  return `${server instanceof https.Server ? 'https' : 'http'}://127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function startProxy (t: Test): Promise<string> {
  return listen(t, http.createServer().on('connect', ({ url = '' }, client) => {
    const upstream = connect(Number(url.split(':')[1]), '127.0.0.1').on('error', () => client.destroy())
    client.on('error', () => upstream.destroy()).write('HTTP/1.1 200 OK\r\n\r\n')
    client.pipe(upstream).pipe(client)
  }))
}

/** Returns the outcome of each client in test/integration/support/tls-clients.ts. */
async function runClients (t: Test, ca: string, clusterFields: object = {}): Promise<Record<string, string>> {
  const url = await listen(t, https.createServer(pair, (_request, response) => {
    response.setHeader('content-type', 'application/json').end('{"items": []}')
  }))
  const kubeconfig = join(await temporaryDirectory(t), 'kubeconfig')
  await writeFile(kubeconfig, JSON.stringify({
    'clusters': [{ name: 'a', cluster: { 'server': url, 'certificate-authority-data': btoa(ca), ...clusterFields } }],
    'users': [{ name: 'a', user: { token: 'secret' } }],
    'contexts': [{ name: 'a', context: { cluster: 'a', user: 'a' } }],
    'current-context': 'a'
  }))
  const script = ['--import=./test/support/loader.mjs', 'test/integration/support/tls-clients.ts']
  const args = [...script, url, await startProxy(t), ca, kubeconfig]
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: REPO_ROOT })
  return JSON.parse(stdout) as Record<string, string>
}

async function joinServer (t: Test, server: string, ca: string, ...flags: string[]): ReturnType<typeof runJoin> {
  const token = encodeJoinToken({ server, ca, bearer: 'abcdef.0123456789abcdef' })
  return runJoin(`--data-dir=${await temporaryDirectory(t)}`, `--peer-url=${await freeUrl()}`, ...flags, token)
}

t.test('every client verifies its server, although NODE_TLS_REJECT_UNAUTHORIZED is 0', async t => {
  const untrusted = /^UNABLE_TO_(GET_ISSUER|VERIFY)/
  t.match(await runClients(t, otherCa.cert), {
    'join API': untrusted,
    'Kubernetes': untrusted,
    'download': untrusted,
    'download through a proxy': untrusted,
    'connection to an HTTPS proxy': untrusted
  })
})

t.test('a kubeconfig can still skip the verification', async t => {
  t.match(await runClients(t, otherCa.cert, { 'insecure-skip-tls-verify': true }), { Kubernetes: 'accepted' })
})

t.test('join sends its token to no server of another CA, although NODE_TLS_REJECT_UNAUTHORIZED is 0', async t => {
  let requests = 0
  const url = await listen(t, https.createServer(pair, (_request, response) => {
    requests++
    response.writeHead(401).end()
  }))
  const { errorCode, stderr } = await joinServer(t, url, otherCa.cert)
  t.equal(errorCode, 'ServerUntrusted')
  t.equal(requests, 0)
  t.notMatch(stderr, 'NODE_TLS_REJECT_UNAUTHORIZED', 'Node does not warn that the connections are insecure')
})

/** Trickles a refusal, which is complete long after --timeout, but before the timeout that any request has. */
function trickleRefusal (response: http.ServerResponse): void {
  let remainingPieces = 30
  response.writeHead(401)
  const timer = setInterval(() => {
    remainingPieces--
    if (remainingPieces > 0) response.write(' ')
    else response.end()
  }, 500)
  response.on('close', () => { clearInterval(timer) })
}

t.test('--timeout ends a dry run or a join whose response trickles', async t => {
  await Promise.all([`${MEMBERS_PATH}/dry-run`, MEMBERS_PATH].map(async slowPath => {
    const url = await listen(t, https.createServer(pair, (request, response) => {
      if (request.url === slowPath) trickleRefusal(response)
      else response.end('{"verdict": "admit"}')
    }))
    const result = await joinServer(t, url, serverCa.cert, '--timeout=1s')
    t.match(result, { errorCode: 'Timeout', stderr: 'timed out' }, slowPath)
  }))
})
