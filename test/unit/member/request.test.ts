/** The joiner against a server that answers whatever a test says, over real TLS. */
import t from 'tap'
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { askUntilLetIn, JoinError, JoinRefusedError } from '../../../src/member/request.ts'
import type { AskOptions } from '../../../src/member/request.ts'
import { parseRetryAfterMs } from '../../../src/api/client.ts'
import { createCa, issueCertificate } from '../../../src/pki/certificates.ts'
import type { Teardown } from '../../support/etcd.ts'

type Scripted = readonly [status: number, headers: Record<string, string>, body: string]

const ASK = { node: 'm2', peerAddress: 'https://m2:2380' }
const MEMBER = {
  memberId: 'ab',
  clusterId: 'cd',
  initialCluster: ['m1=https://m1:2380', 'm2=https://m2:2380'],
  ca: { cert: null, key: null }
}
const LET_IN: Scripted = [200, { 'content-type': 'application/json' }, JSON.stringify(MEMBER)]

const ca = await createCa('test')
const leaf = await issueCertificate(ca, { commonName: 'test', names: ['127.0.0.1'], usages: ['server'] })

interface ScriptedServer {
  readonly url: string
  /** How often it was asked in earnest. */
  readonly asked: () => number
}

/** Gives the answers one after the other, the last one for ever. A dry run is always answered with `admit`. */
async function serverThat (t: Teardown, answers: readonly Scripted[]): Promise<ScriptedServer> {
  let asked = 0
  const server = createServer({ cert: leaf.cert, key: leaf.key }, (request, response) => {
    request.resume().on('end', () => {
      if (request.url?.endsWith('?dryRun=true') === true) {
        response.end('{"verdict":"admit"}')
        return
      }
      const [status, headers, body] = answers[Math.min(asked++, answers.length - 1)] ?? LET_IN
      response.writeHead(status, headers).end(body)
    })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => { server.close() })
  return { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`, asked: () => asked }
}

async function join (
  url: string, limitMs = 60_000, trusted = ca.cert, options: Partial<AskOptions> = {}
): ReturnType<typeof askUntilLetIn> {
  const token = { server: url, ca: trusted, bearer: 'abcdef.0123456789abcdef' }
  return askUntilLetIn(token, ASK, {
    untilMs: performance.now() + limitMs,
    signal: new AbortController().signal,
    onWaiting: () => undefined,
    whyUnfit: async () => undefined,
    ...options
  })
}

const problem = (reason: string, detail: string): string => JSON.stringify({ reason, detail })

const SOON = { 'retry-after': '0' }
const passing: ReadonlyArray<readonly [name: string, first: Scripted]> = [
  ['503 with Retry-After', [503, SOON, problem('JoinInProgress', 'b is joining')]],
  ['503 without', [503, {}, '']],
  ['503 with a date', [503, { 'retry-after': new Date(0).toUTCString() }, 'busy']],
  ['429', [429, SOON, '']],
  ['500', [500, SOON, 'boom']],
  ['a balancer\'s page', [200, { 'content-type': 'text/html' }, '<html>maintenance</html>']],
  ['an answer whose IDs are none', [200, {}, JSON.stringify({ ...MEMBER, memberId: '$(reboot)' })]],
  ['an answer without its own entry', [200, {}, JSON.stringify({ ...MEMBER, initialCluster: ['m1=https://m1:2380'] })]]
]

t.test('what passes is asked again, until it is let in', async t => {
  await Promise.all(passing.map(async ([name, first]) => {
    const { url, asked } = await serverThat(t, [first, LET_IN])
    t.match(await join(url), { memberId: 'ab', clusterId: 'cd' }, name)
    t.equal(asked(), 2, name)
  }))
})

t.test('it is let in only once nothing on its own host is in the way', async t => {
  const { url, asked } = await serverThat(t, [LET_IN])
  const flaws = ['a firewall', undefined]
  const told: string[] = []
  await join(url, 60_000, ca.cert, {
    onWaiting: ({ detail }) => { told.push(detail) },
    async whyUnfit () {
      t.equal(asked(), 0)
      return flaws.shift()
    }
  })
  t.same(told, ['a firewall'])
  t.equal(asked(), 1)
})

type Final = readonly [name: string, answer: Scripted, error: typeof JoinRefusedError | typeof JoinError, message: RegExp]

const final: readonly Final[] = [
  ['400', [400, {}, problem('BadPeerAddress', 'it is loopback')], JoinRefusedError, /^BadPeerAddress: it is loopback$/],
  ['401', [401, {}, 'go away'], JoinRefusedError, /401: go away$/],
  ['403', [403, {}, problem('TokenExhausted', 'used up')], JoinRefusedError, /^TokenExhausted: used up$/],
  ['409', [409, {}, problem('NameInUse', 'm2 is\n\u001b[31mthere')], JoinRefusedError, /^NameInUse: m2 is \[31mthere$/],
  [
    'a redirect, to which no token is carried',
    [302, { location: 'https://elsewhere.example' }, ''],
    JoinError,
    /redirects/
  ]
]

t.test('a refusal ends it at once, in the server\'s words on one line', async t => {
  for (const [name, answer, error, message] of final) {
    const { url, asked } = await serverThat(t, [answer])
    const failure: unknown = await join(url).catch((caught: unknown) => caught)
    t.ok(failure instanceof error, name)
    t.match(failure, { message }, name)
    t.equal(asked(), 1, name)
  }
})

t.test('a server with another CA is not told the token; one that is not there is asked until time is up', async t => {
  const { url, asked } = await serverThat(t, [LET_IN])
  await t.rejects(join(url, 60_000, (await createCa('other')).cert), /is not the server that the token was made for/)
  t.equal(asked(), 0)
  await t.rejects(join('https://127.0.0.1:1', 1_000), /not let in within --timeout: no answer from 127.0.0.1:1/)
})

t.test('Retry-After is seconds or a date', async t => {
  t.equal(parseRetryAfterMs('7'), 7_000)
  t.equal(parseRetryAfterMs(new Date(5_000).toUTCString(), 1_000), 4_000)
  t.equal(parseRetryAfterMs('soon'), undefined)
  t.equal(parseRetryAfterMs(undefined), undefined)
})
