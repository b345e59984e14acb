/** Fixtures for the joiner's unit tests. */
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import type { Test } from 'tap'
import type { JoinToken } from '../../src/api/tokens/join-token.ts'
import type { ApiResponse } from '../../src/member/api/client.ts'
import { parseDryRun, parseProblem } from '../../src/member/api/responses.ts'
import type { DryRunBody } from '../../src/member/api/response-schemas.ts'
import { createCa, issueCertificate } from '../../src/pki/certificates.ts'

export type RequestKind = 'dry-run' | 'join' | 'delete'

/** A canned response. If the body is an object, it is sent as JSON. */
export type StubResponse = readonly [status: number, body: string | object, headers?: Record<string, string>]

export interface StubServer {
  readonly token: JoinToken
  /** The requests received so far. */
  readonly requests: readonly RequestKind[]
}

const ca = await createCa('test')
const serverPair = await issueCertificate(ca,
  { commonName: 'test', names: ['127.0.0.1', 'localhost'], usages: ['server'] })

/**
 * Starts a stub join server with real TLS.
 * @param responses sent in order, regardless of the request. If an entry is a function, it is called instead.
 */
export async function startStubServer (
  t: Test, responses: ReadonlyArray<StubResponse | (() => void)>, { host = '127.0.0.1', port = 0 } = {}
): Promise<StubServer> {
  const requests: RequestKind[] = []
  const server = createServer(serverPair, (request, response) => {
    request.resume().on('end', () => {
      const next = responses[requests.length] ?? [400, 'unexpected request']
      const postKind = request.url?.endsWith('/dry-run') === true ? 'dry-run' : 'join'
      requests.push(request.method === 'DELETE' ? 'delete' : postKind)
      if (typeof next === 'function') {
        next()
        return
      }
      const [status, body, headers] = next
      response.writeHead(status, headers).end(typeof body === 'string' ? body : JSON.stringify(body))
    })
  }).listen(port, host)
  await once(server, 'listening')
  t.teardown(() => { server.close() })
  const url = `https://${host}:${(server.address() as AddressInfo).port}`
  return { token: { server: url, ca: ca.cert, bearer: 'abcdef.0123456789abcdef' }, requests }
}

/** Returns the decoded response to a successful dry run with the given JSON fields. */
export function dryRunResponse (fields: object, clockOffsetMs = 0): ApiResponse<DryRunBody> {
  const json = JSON.stringify({ verdict: 'admit', ...fields })
  return { status: 200, body: parseDryRun(json), problem: parseProblem(json), retryAfterMs: undefined, clockOffsetMs }
}
