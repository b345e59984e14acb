import t from 'tap'
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { createBearerToken, lockkeeper, startJoiner, startServer, temporaryDirectory } from '../support/server.ts'
import type { TestServer } from '../support/server.ts'
import { until } from '../support/until.ts'

interface Member {
  readonly id: string
  readonly name: string
  readonly role: string
  readonly health: string
}

async function members (server: TestServer, viewer: string): Promise<readonly Member[]> {
  const { text } = await server.request('GET', '/v1beta1/etcd/members', viewer)
  return (JSON.parse(text) as { members: Member[] }).members
}

async function joinToken ({ dataDir }: TestServer): Promise<string> {
  return (await lockkeeper('token', 'create', `--data-dir=${dataDir}`)).stdout.trim()
}

t.test('the README\'s tour: a second voter joins, restarts as the same member, and leaves for good', async t => {
  const server = await startServer(t)
  const viewer = await createBearerToken(server, '--role=viewer')
  const place = `--data-dir=${await temporaryDirectory(t)}`
  const twoVoters = async (): Promise<string[]> => {
    const voters = await until('the server sees two healthy voters', async () => {
      const now = await members(server, viewer)
      return now.length === 2 && now.every(({ role, health }) => role === 'voter' && health === 'healthy') && now
    })
    return voters.map(({ id }) => id)
  }

  const token = await joinToken(server)
  const first = startJoiner(t, place, '--name=m2', token)
  await first.waitForOutput(/m2 is a voter now, one of 2 members/)
  t.notOk((await readFile(`/proc/${first.pid}/cmdline`, 'utf8')).includes(token), 'ps does not show the token')
  const before = await twoVoters()
  await server.waitForOutput(/"step":"voter"/) // The log follows a moment after the change in etcd.
  const [, peerUrl = ''] = /"peerUrl":"([^"]+)"/.exec(server.output()) ?? []
  const found = server.output().split('\n').filter(line => line.includes(`"peerUrl":"${peerUrl}"`)).join('\n')
  const wholeJoin = /"msg":"answered".*"step":"admitted".*"step":"started".*"step":"voter"/s
  t.match(found, wholeJoin, 'one word finds its whole way in the log')
  first.signal('SIGTERM')
  t.equal(await first.exited, 0)
  t.match(first.output(), /Of two voters the other one has no quorum/)

  const again = startJoiner(t, place)
  await again.waitForOutput(/m2 is a voter now/)
  t.same(await twoVoters(), before)

  t.match(await lockkeeper('leave', place), { code: 0, stdout: /^m2 has left the cluster/ })
  t.equal(await again.exited, 0, 'its joiner ends with it')
  t.same((await members(server, viewer)).map(({ name }) => name), ['lockkeeper'])
  t.match(await lockkeeper('join', place), { code: 2, stderr: /has left its cluster.*--move-aside/ })
})

t.test('k0s #5149: a failed start left a database but no WAL; the restart joins the existing cluster', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  for (const leftover of ['etcd/member/snap/db', 'pki/ca.crt']) {
    await mkdir(join(dataDir, dirname(leftover)), { recursive: true })
    await writeFile(join(dataDir, leftover), 'leftovers')
  }
  const joiner = startJoiner(t, `--data-dir=${dataDir}`, '--name=m2', await joinToken(server))
  await joiner.waitForOutput(/m2 is a voter now, one of 2 members/)
})

t.test('a first host that has lost its disk hears that the others miss it, and begins no second cluster', async t => {
  const server = await startServer(t)
  const joiner = startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', await joinToken(server))
  await joiner.waitForOutput(/m2 is a voter now/)
  const { peerUrl } = JSON.parse(await readFile(join(server.dataDir, 'etcd.json'), 'utf8')) as { peerUrl: string }
  server.signal('SIGKILL')
  await server.exited
  await rm(server.dataDir, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
  // A real host would use the standard ports again; a test's random ones have to be written back.
  await mkdir(server.dataDir)
  await writeFile(join(server.dataDir, 'etcd.json'), JSON.stringify({ peerUrl, clientPort: 1, formed: false }))
  const result = await lockkeeper('serve', `--data-dir=${server.dataDir}`, '--listen=127.0.0.1:0')
  t.match(result, { code: 1, stderr: `--name NAME --peer-url ${peerUrl} TOKEN` })
})
