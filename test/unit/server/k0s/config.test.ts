import { join } from 'node:path'
import t from 'tap'
import {
  findWalDir, k0sJoinUrl, readK0sConfig, readStartupConfig, validateK0sListen
} from '../../../../src/server/k0s/config.ts'
import type { K0sConfig, K0sPaths } from '../../../../src/server/k0s/config.ts'

const DEFAULTS: K0sConfig = {
  dataDir: '/var/lib/k0s',
  etcd: { dataDir: '/var/lib/k0s/etcd', walDir: undefined, hasConfigFile: false, forcesNewCluster: false },
  apiPort: 9443,
  address: undefined,
  bindAddress: undefined,
  externalAddress: undefined,
  clientCaFile: undefined,
  sans: [],
  statusSocket: undefined
}
const RUNTIME_CONFIG = `spec:
  k0sVars: { DataDir: /srv/k0s, StatusSocketPath: /run/k0s/status.sock }
  nodeConfig: { spec: { api: { address: 10.0.0.1, k0sApiPort: 9444, onlyBindToAddress: true } } }`

function pathsIn (dir: string): K0sPaths {
  return { runtimeConfig: join(dir, 'runtime.yaml'), defaultConfig: join(dir, 'k0s.yaml'), unitSearchPath: [dir] }
}

t.test('uses the k0s defaults without any configuration', async t => {
  t.strictSame(await readK0sConfig(undefined, pathsIn(t.testdir())), DEFAULTS)
})

t.test('prefers the running configuration to an edited file', async t => {
  const dir = t.testdir({ 'runtime.yaml': RUNTIME_CONFIG, 'k0s.yaml': 'spec: { api: { k0sApiPort: 1 } }' })
  t.has(await readK0sConfig(undefined, pathsIn(dir)), {
    dataDir: '/srv/k0s', apiPort: 9444, bindAddress: '10.0.0.1', statusSocket: '/run/k0s/status.sock'
  })
})

t.test("follows the unit's flags until k0s has written its runtime configuration", async t => {
  const dir = t.testdir({
    'runtime.yaml': '',
    'k0scontroller.service': `[Service]\nExecStart=k0s controller --data-dir=/data -c "${t.testdirName}/custom.yaml"\n`,
    'custom.yaml': 'spec: { api: { k0sApiPort: 9445, extraArgs: { bind-address: 10.0.0.2 } } }\n---\n'
  })
  t.has(await readK0sConfig(undefined, pathsIn(dir)), { dataDir: '/data', apiPort: 9445, bindAddress: '10.0.0.2' })
})

t.test('names the actual data directory if another one is specified', async t => {
  const dir = t.testdir({ 'runtime.yaml': RUNTIME_CONFIG })
  await t.rejects(readK0sConfig('/srv/kos', pathsIn(dir)), /data directory is \/srv\/k0s/)
})

t.test('rejects a malformed file instead of using the defaults', async t => {
  await t.rejects(readK0sConfig(undefined, pathsIn(t.testdir({ 'k0s.yaml': 'spec: {' }))), { code: 'InvalidUsage' })
})

t.test('finds the WAL wherever the configuration or the environment puts it', async t => {
  const cases: Array<[etcdSpec: string, NodeJS.ProcessEnv, walDir: string]> = [
    ['{}', {}, '/k0s/etcd/member/wal'],
    ['{}', { ETCD_WAL_DIR: '/env' }, '/env'],
    ['{ extraArgs: { data-dir: /data } }', {}, '/data/member/wal'],
    ['{ extraArgs: { data-dir: /data, wal-dir: /wal } }', {}, '/wal'],
    ['{ extraArgs: { wal-dir: relative } }', {}, '/k0s/relative'],
    ['{ extraArgs: { wal-dir: /wal }, rawArgs: [--wal-dir, /raw] }', {}, '/raw'],
    ['{ rawArgs: [-wal-dir=/raw] }', {}, '/raw'],
    ['{ EXTRAARGS: { data-dir: /data, Wal-Dir: /not-a-flag } }', {}, '/data/member/wal']
  ]
  for (const [etcdSpec, environment, walDir] of cases) {
    const paths = pathsIn(t.testdir({ 'k0s.yaml': `spec: { storage: { etcd: ${etcdSpec} } }` }))
    const { etcd } = await readStartupConfig(['k0s', 'controller', '--data-dir', '/k0s'], paths)
    t.equal(etcd && findWalDir(etcd, environment), walDir)
  }
})

t.test('knows when k0s runs no etcd', async t => {
  const cases: Array<[storageSpec: string, flags: string[], runsEtcd: boolean]> = [
    ['{ type: kine }', [], false],
    ['{ etcd: { externalCluster: { endpoints: [https://etcd] } } }', [], false],
    ['{ Type: kine }', [], false],
    ['{}', ['--single=true'], true],
    ['{ type: etcd }', ['--single'], true],
    ['{ etcd: { externalCluster: null } }', ['--single=false'], true]
  ]
  for (const [storageSpec, flags, runsEtcd] of cases) {
    const paths = pathsIn(t.testdir({ 'k0s.yaml': `spec: { storage: ${storageSpec} }` }))
    t.equal((await readStartupConfig(['k0s', 'controller', ...flags], paths)).etcd !== undefined, runsEtcd, storageSpec)
  }
})

t.test('--single selects kine unless the configuration has a storage section', async t => {
  t.equal((await readStartupConfig(['k0s', 'controller', '--single'], pathsIn(t.testdir()))).etcd, undefined)
})

t.test('matches fields in any letter case, as k0s does', async t => {
  const config = 'Spec: { API: { K0SAPIPORT: 9444 }, Storage: { Etcd: { extraargs: { data-dir: /data } } } }'
  const paths = pathsIn(t.testdir({ 'k0s.yaml': config }))
  t.has(await readK0sConfig(undefined, paths), { apiPort: 9444, etcd: { dataDir: '/data' } })
})

t.test('does not guess between two spellings of a field', async t => {
  const paths = pathsIn(t.testdir({ 'k0s.yaml': 'spec: { storage: {}, Storage: { type: kine } }' }))
  await t.rejects(readK0sConfig(undefined, paths), /both storage and Storage/)
})

t.test('does not take the defaults for a configuration file that is missing or on stdin', async t => {
  const dir = t.testdir()
  for (const file of [join(dir, 'missing.yaml'), '-']) {
    await t.rejects(readStartupConfig(['k0s', 'controller', `--config=${file}`], pathsIn(dir)), /no such file/)
  }
})

t.test('derives the same join URL as k0s', async t => {
  t.equal(k0sJoinUrl({ ...DEFAULTS, address: 'fd00::1' }), 'https://[fd00::1]:9443')
  t.equal(k0sJoinUrl({ ...DEFAULTS, address: '10.0.0.1', externalAddress: 'lb' }), 'https://lb:9443')
  t.equal(k0sJoinUrl({ ...DEFAULTS, externalAddress: 'lb:8443' }), 'https://lb:8443')
})

t.test('rejects a listen address that tokens do not point to, except behind a load balancer', async t => {
  const config = { ...DEFAULTS, address: '10.0.0.1' }
  for (const host of [undefined, '::', '10.0.0.1']) t.equal(validateK0sListen(config, { host, port: 9443 }), undefined)
  for (const listen of [{ port: 9444 }, { host: '10.0.0.2', port: 9443 }, { host: 'localhost', port: 9443 }]) {
    t.match(validateK0sListen(config, listen), /tokens point to/)
    t.equal(validateK0sListen({ ...config, externalAddress: 'lb' }, listen), undefined)
  }
})
