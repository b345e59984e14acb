/** Tests how `lockkeeper join` validates its arguments and passes flags to etcd. */
import { spawnSync } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { findTestEtcd } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import {
  createBearerToken, createJoinToken, createViewerToken, runJoin, startJoiner, startServer, temporaryDirectory,
  waitForHealthyVoters
} from '../../support/server.ts'

t.test('a member joins and restarts with custom client URLs for gRPC and HTTP', async t => {
  const server = await startServer(t)
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  const clientUrls = `${await freeUrl('https')},${await freeUrl('https')}`
  const etcdFlags = [`--listen-client-urls=${clientUrls}`]
  // Older etcd versions cannot serve gRPC and HTTP on separate URLs.
  const help = spawnSync(await findTestEtcd(), ['--help'], { encoding: 'utf8' }).stdout
  if (help.includes('--listen-client-http-urls')) etcdFlags.push(`--listen-client-http-urls=${await freeUrl('https')}`)

  const joiner = startJoiner(t, dataDirFlag, await createJoinToken(server), '--', ...etcdFlags)
  t.has(await joiner.waitForEvent('voter'), { clientUrl: clientUrls })
  t.equal(await joiner.stop(), 0)
  const restarted = startJoiner(t, dataDirFlag, '--', ...etcdFlags)
  t.has(await restarted.waitForEvent('voter'), { members: 2 })
})

interface FailureCase {
  readonly args: readonly string[]
  readonly expected: { readonly code: number, readonly errorCode?: string, readonly stderr?: RegExp }
}

t.test('invalid input fails with a specific code and a one-line error, and adds no member', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const viewerToken = await createViewerToken(server)
  const parentDir = await temporaryDirectory(t)
  const corruptDir = await temporaryDirectory(t)
  await mkdir(join(corruptDir, 'etcd', 'member', 'wal'), { recursive: true })
  await writeFile(join(corruptDir, 'etcd', 'member', 'wal', '0-0.wal'), '')
  const peerUrlFlag = `--peer-url=${await freeUrl('https')}`
  const cases: Record<string, FailureCase> = {
    'no token': {
      args: [],
      expected: { code: 2, errorCode: 'TokenMissing' }
    },
    'two tokens': {
      args: [token, token],
      expected: { code: 2, errorCode: 'MultipleTokens' }
    },
    'bearer token': {
      args: [await createBearerToken(server)],
      expected: { code: 2, errorCode: 'TokenMalformed', stderr: /bearer token/ }
    },
    'truncated token': {
      args: [token.slice(0, 100)],
      expected: { code: 2, errorCode: 'TokenMalformed', stderr: /corrupt/ }
    },
    // The option parser rejects this value before the command runs, so there is no error event.
    'malformed peer URL': {
      args: ['--peer-url=m2', token],
      expected: { code: 2, stderr: /--peer-url/ }
    },
    'peer URL without TLS': {
      args: [`--peer-url=${await freeUrl('http')}`, token],
      expected: { code: 3, errorCode: 'BadPeerAddress', stderr: /https/ }
    },
    'peer port in use': {
      args: [`--peer-url=https://127.0.0.1:${server.port}`, token],
      expected: { code: 2, errorCode: 'PortInUse', stderr: new RegExp(`port ${server.port}`) }
    },
    'empty WAL': {
      args: [`--data-dir=${corruptDir}`, token],
      expected: { code: 1, errorCode: 'DataCorrupt', stderr: /metadata record.*--move-aside unknown --token-file -/ }
    },
    'unknown etcd flag': {
      args: [peerUrlFlag, token, '--', '--snapshot-cuont=5'],
      expected: { code: 2, errorCode: 'EtcdFlagInvalid', stderr: /snapshot-cuont/ }
    },
    'etcd flag that would create a new cluster': {
      args: [peerUrlFlag, token, '--', '--force-new-cluster'],
      expected: { code: 2, errorCode: 'EtcdFlagForbidden', stderr: /--force-new-cluster/ }
    },
    'missing certificate': {
      args: [`--cert-dir=${corruptDir}`, peerUrlFlag, token],
      expected: { code: 2, errorCode: 'FileUnreadable', stderr: /--trusted-ca-file.*ENOENT/ }
    }
  }
  await Promise.all(Object.entries(cases).map(async ([name, { args, expected }], index) => {
    const result = await runJoin(`--data-dir=${parentDir}/${index}`, ...args)
    t.match(result, expected, name)
    t.match(result.stderr, /^(lockkeeper|error): .*\n$/, `${name}: the error is a single line`)
  }))
  await waitForHealthyVoters(server, viewerToken, 1)
})
