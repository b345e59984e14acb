/** Tests the limits of `lockkeeper init` and `run --dev`, and `serve` beside a member that `init` created. */
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { formatUrl, hostAddresses } from '../../../src/lib/net.ts'
import { findFreePort } from '../../../src/member/etcd/free-port.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { freeUrl } from '../../support/free-url.ts'
import { lockkeeper, startCommand, startServer, startVoter, temporaryDirectory } from '../../support/server.ts'
import type { Command } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const POD = { LOCKKEEPER_POD_STATEFUL_SET: 'etcd' }

t.test('--dev refuses to leave loopback, whatever the source of the option, and creates nothing', async t => {
  const dataDir = await temporaryDirectory(t)
  const config = join(await temporaryDirectory(t), 'config.yaml')
  await writeFile(config, 'etcd-flags:\n  listen-client-urls: https://0.0.0.0:2379\n')
  const cases: ReadonlyArray<readonly [string[], NodeJS.ProcessEnv, string]> = [
    [['run', '--dev', '--listen=:9443'], {}, '--listen is on all interfaces'],
    [['run', '--dev'], { LOCKKEEPER_LISTEN: '0.0.0.0:9443' }, 'limited to loopback'],
    [['run', '--dev'], { LOCKKEEPER_PEER_URL: 'https://10.0.0.1:2380' }, '--peer-url is'],
    [['run', '--dev', `--config=${config}`], {}, '--listen-client-urls is'],
    [['run', '--dev'], { LOCKKEEPER_TOKEN: 'any' }, 'a token joins one'],
    [['run', '--dev'], { LOCKKEEPER_ETCD_ENDPOINTS: 'http://127.0.0.1:2379' }, '`lockkeeper serve`'],
    [['run', '--dev'], POD, 'Helm chart'],
    [['init'], POD, 'Helm chart']
  ]
  for (const [args, env, message] of cases) {
    const command = startCommand(t, [...args, `--data-dir=${dataDir}`], env)
    t.equal(await command.exited, 2, message)
    t.match(command.output(), message)
  }
  t.same(await readdir(dataDir), [])
})

t.test('--dev prints the next command at every start, without etcd\'s log', async t => {
  const first = await startServer(t)
  await first.stop()
  const second = await startServer(t, first)
  for (const server of [first, second]) {
    t.match(server.stdout(), 'token create')
    t.notMatch(server.output(), /"caller"|etcd-unavailable/)
  }
})

t.test('`init` reads the config file of `run`, and `serve` may start before the member that it created', async t => {
  const dataDir = await temporaryDirectory(t)
  const memberDir = new MemberDir(join(dataDir, 'member'))
  const peerUrl = formatUrl('https', hostAddresses()[0]!, await findFreePort())
  const config = join(await temporaryDirectory(t), 'config.yaml')
  await writeFile(config, `data-dir: ${dataDir}\nlisten: 127.0.0.1:0\nname: first\npeer-url: ${peerUrl}\nhold: 5s\n`)
  // The helper `lockkeeper` sets LOCKKEEPER_DATA_DIR, which would override the file.
  const start = (name: string): Command => startCommand(t, [name, `--config=${config}`])
  const init = start('init')
  t.equal(await init.exited, 0)
  t.match(init.stdout(), `run --config ${config}\n`)
  const created = await readMemberFile(memberDir)
  t.has(created, { node: 'first', peerUrl })

  const server = start('serve')
  await server.waitFor('that etcd is down', () => /cannot join yet/.exec(server.stdout())?.[0])
  t.match(server.stdout(), /start any members that are stopped/)
  await startVoter(t, `--data-dir=${memberDir.path}`)
  await until('the server is ready', async () => await start('health').exited === 0)
  t.same((await readMemberFile(memberDir))?.etcd, created?.etcd, 'the server has no reason to restart')
})

t.test('an interrupted `init` fails, and can be repeated', async t => {
  const dataDir = await temporaryDirectory(t)
  const args = ['init', `--data-dir=${dataDir}`, '--listen=127.0.0.1:0', `--peer-url=${await freeUrl('https')}`]
  const hangingEtcd = join(await temporaryDirectory(t), 'etcd')
  const script = '#!/bin/sh\ncase "$*" in *--version*) echo "etcd Version: 3.5.16" ;; *) exec sleep 600 ;; esac\n'
  await writeFile(hangingEtcd, script, { mode: 0o755 })
  const init = startCommand(t, args, { LOCKKEEPER_ETCD_BINARY: hangingEtcd })
  await until('etcd has been spawned', async () => (await readdir(join(dataDir, 'member'))).includes('etcd.pid'))
  t.equal(await init.stop(), 1)
  t.match(await lockkeeper(...args), { code: 0, stdout: 'Created a cluster' })
})

t.test('refuses beside the data of an etcd package, which --dev on loopback ignores', async t => {
  const varLib = await temporaryDirectory(t)
  const dataDir = join(varLib, 'lockkeeper')
  await mkdir(join(varLib, 'etcd/default/member/wal'), { recursive: true })
  await writeFile(join(varLib, 'etcd/default/member/wal/0.wal'), '')
  const init = startCommand(t, ['init', `--data-dir=${dataDir}`, '--listen=127.0.0.1:0'])
  t.equal(await init.exited, 3)
  t.match(init.output(), join(varLib, 'etcd/default'))
  await t.resolves(startServer(t, { dataDir }))
})
