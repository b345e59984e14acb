import { chmod, mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import { formatVersion } from '../../../../src/etcd/version.ts'
import type { EtcdVersion } from '../../../../src/etcd/version.ts'
import { cacheRoot, etcdCacheDir, findEtcd, readBinaryVersion } from '../../../../src/member/etcd/binary.ts'

/** Writes a script that imitates `etcd --version`. */
async function writeFakeEtcd (path: string, version: string): Promise<string> {
  await mkdir(dirname(path), { recursive: true })
  await writeFile(path, `#!/bin/sh\necho "etcd Version: ${version}"\n`)
  await chmod(path, 0o755)
  return path
}

/** Runs findEtcd and returns `source version path`, or the error message. */
async function lookUp (env: Record<string, string>): Promise<string> {
  const result = await findEtcd({ env })
  return result.ok ? `${result.etcd.source} ${formatVersion(result.etcd.version)} ${result.etcd.path}` : result.message
}

t.test('prefers LOCKKEEPER_ETCD_BINARY, then PATH, then the cache', async t => {
  const dir = t.testdir()
  const override = await writeFakeEtcd(join(dir, 'my-etcd'), '3.4.1')
  const onPath = await writeFakeEtcd(join(dir, 'bin', 'etcd'), '3.5.1')
  const cached = await writeFakeEtcd(join(dir, 'cache', 'lockkeeper', 'etcd', '3.6.1', 'etcd'), '3.6.1')
  const env = { XDG_CACHE_HOME: join(dir, 'cache') }

  const envWithPath = { ...env, PATH: join(dir, 'bin') }
  t.equal(await lookUp({ ...envWithPath, LOCKKEEPER_ETCD_BINARY: override }), `environment 3.4.1 ${override}`)
  t.equal(await lookUp(envWithPath), `path 3.5.1 ${onPath}`)
  t.equal(await lookUp({ ...env, PATH: '/nonexistent' }), `cache 3.6.1 ${cached}`)
})

t.test('does not fall back to PATH if LOCKKEEPER_ETCD_BINARY is unusable', async t => {
  const dir = t.testdir({ 'not-etcd': 'plain text' })
  await writeFakeEtcd(join(dir, 'bin', 'etcd'), '3.5.1')
  for (const name of ['not-etcd', 'missing', 'bin']) {
    const env = { PATH: join(dir, 'bin'), LOCKKEEPER_ETCD_BINARY: join(dir, name) }
    t.match(await lookUp(env), `LOCKKEEPER_ETCD_BINARY: ${join(dir, name)} is not`)
  }
})

t.test('rejects a LOCKKEEPER_ETCD_BINARY older than 3.4', async t => {
  const old = await writeFakeEtcd(join(t.testdir(), 'etcd'), '3.3.25')
  const message = await lookUp({ LOCKKEEPER_ETCD_BINARY: old })
  for (const detail of ['LOCKKEEPER_ETCD_BINARY', old, '3.3.25', '3.4+']) t.match(message, detail)
})

t.test('skips PATH candidates that are too old or are not etcd', async t => {
  const dir = t.testdir()
  await writeFakeEtcd(join(dir, 'old', 'etcd'), '3.3.25')
  await writeFakeEtcd(join(dir, 'other', 'etcd'), 'unknown')
  await mkdir(join(dir, 'folder', 'etcd'), { recursive: true })
  const supported = await writeFakeEtcd(join(dir, 'good', 'etcd'), '3.4.0')
  const path = ['old', 'other', 'folder', 'good'].map(name => join(dir, name)).join(':')
  t.equal(await lookUp({ PATH: path }), `path 3.4.0 ${supported}`)
})

t.test('picks the newest usable binary in the cache', async t => {
  const dir = t.testdir()
  const cache = join(dir, 'lockkeeper', 'etcd')
  for (const version of ['3.5.9', '3.5.27', '3.3.25', '3.9.9.tmp-123']) {
    await writeFakeEtcd(join(cache, version, 'etcd'), version)
  }
  await mkdir(join(cache, '3.7.0'), { recursive: true })
  t.equal(await lookUp({ PATH: '', XDG_CACHE_HOME: dir }), `cache 3.5.27 ${join(cache, '3.5.27', 'etcd')}`)
})

t.test('ignores binaries cached for the test matrix', async t => {
  const dir = t.testdir()
  await writeFakeEtcd(join(dir, 'lockkeeper', 'versions', '3.7.1', 'etcd'), '3.7.1')
  t.match(await lookUp({ PATH: '', XDG_CACHE_HOME: dir }), /cannot find etcd/)
})

t.test('lists every remedy if no etcd is found', async t => {
  const message = await lookUp({ PATH: '', XDG_CACHE_HOME: t.testdir() })
  const remedies = ['LOCKKEEPER_ETCD_BINARY', 'PATH', join('lockkeeper', 'etcd')]
  for (const remedy of remedies) t.ok(message.includes(remedy), remedy)
})

t.test('uses XDG_CACHE_HOME if it is absolute, and ~/.cache otherwise', async t => {
  t.equal(cacheRoot({ XDG_CACHE_HOME: '/var/cache/me', HOME: '/home/me' }), '/var/cache/me/lockkeeper')
  t.equal(cacheRoot({ XDG_CACHE_HOME: 'relative', HOME: '/home/me' }), '/home/me/.cache/lockkeeper')
  t.equal(etcdCacheDir({ HOME: '/home/me' }), '/home/me/.cache/lockkeeper/etcd')
})

t.test('reads cached versions from directory names without running the binaries', async t => {
  const dir = t.testdir()
  await writeFakeEtcd(join(dir, 'lockkeeper', 'etcd', '3.5.27', 'etcd'), 'broken')
  const executed: string[] = []
  const readVersion = async (path: string): Promise<EtcdVersion | undefined> => {
    executed.push(path)
    return undefined
  }
  const result = await findEtcd({ env: { PATH: '', XDG_CACHE_HOME: dir }, readVersion })
  t.ok(result.ok)
  t.same(executed, [])
})

t.test('prefers the minor version of existing data, but never refuses another', async t => {
  const dir = t.testdir()
  const onPath = await writeFakeEtcd(join(dir, 'bin', 'etcd'), '3.6.1')
  const cached = await writeFakeEtcd(join(dir, 'lockkeeper', 'etcd', '3.5.9', 'etcd'), '3.5.9')
  const env = { PATH: join(dir, 'bin'), XDG_CACHE_HOME: dir }
  t.match(await findEtcd({ env }), { etcd: { path: onPath } })
  t.match(await findEtcd({ env, preferredVersion: '3.6' }), { etcd: { path: onPath } })
  t.match(await findEtcd({ env, preferredVersion: '3.5' }), { etcd: { path: cached } })
  const override = { ...env, LOCKKEEPER_ETCD_BINARY: onPath }
  t.match(await findEtcd({ env: override, preferredVersion: '3.5' }), { etcd: { path: onPath } })
  t.match(await findEtcd({ env, preferredVersion: '3.4' }), { etcd: { path: onPath } })
  t.match(await findEtcd({ env, preferredVersion: '3.7' }), { etcd: { path: onPath } })
})

t.test('a slow binary is reported as a timeout, and is not passed over for another version', async t => {
  const dir = t.testdir({ bin: {} })
  await writeFile(join(dir, 'bin', 'etcd'), '#!/bin/sh\nexec sleep 600\n', { mode: 0o755 })
  await writeFakeEtcd(join(dir, 'cache', 'lockkeeper', 'etcd', '3.6.1', 'etcd'), '3.6.1')
  const env = { PATH: join(dir, 'bin'), XDG_CACHE_HOME: join(dir, 'cache') }
  await t.rejects(findEtcd({ env, readVersion: async path => readBinaryVersion(path, 10) }), { code: 'Timeout' })
})
