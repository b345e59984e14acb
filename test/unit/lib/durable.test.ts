import {
  chownSync, existsSync, lstatSync, mkdirSync, readFileSync, statSync, symlinkSync, writeFileSync
} from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import * as durable from '../../../src/lib/durable.ts'
import { isRoot } from '../../../src/lib/privileges.ts'
import { interceptFlushes, listFlushes, listTempFiles, listTree } from '../support/flushes.ts'
import { scratchDirectory } from '../../support/scratch.ts'

const OWNER = userInfo()
const LEFTOVER = 'a/file.lockkeeper-new-0a0a0a0a'

/** Creates `a/file` and the empty directory `b`, and returns a function that resolves paths among them. */
function setUp (t: Test): (path: string) => string {
  const directory = scratchDirectory(t)
  const at = (path: string): string => join(directory, path)
  mkdirSync(at('a'))
  mkdirSync(at('b'))
  writeFileSync(at('a/file'), 'old')
  return at
}

function failWith (code: string): never {
  throw Object.assign(new Error(code), { code })
}

type Change = (at: (path: string) => string) => Promise<unknown>

t.test('flushes what it has changed, and the directories that name it', async t => {
  const cases: Record<string, readonly [change: Change, flushed: readonly string[]]> = {
    'writeFile': [async at => durable.writeFile(at('a/file'), 'new', 0o600), ['a/file.temp', 'a']],
    'installFile': [async at => durable.installFile(at('b/new'), 'new', 0o600, OWNER), ['b/new.temp', 'b']],
    'streamFile': [async at => durable.streamFile(at('b/new'), async file => file.write('new')), ['b/new.temp', 'b']],
    'createFile': [async at => durable.createFile(at('b/new'), 'new'), ['b/new', 'b']],
    'mkdir': [async at => durable.mkdir(at('b/c/d'), 0o700), ['b/c', 'b']],
    'rename': [async at => durable.rename(at('a/file'), at('a/new')), ['a']],
    'rename to another directory': [async at => durable.rename(at('a/file'), at('b/new')), ['b', 'a']],
    'link': [async at => durable.link(at('a/file'), at('b/new')), ['b']],
    'symlink': [async at => durable.symlink('missing', at('b/new')), ['b']],
    'remove': [async at => durable.remove(at('a/file')), ['a']],
    'removeTree': [async at => durable.removeTree(at('a')), ['.']],
    'rmdir': [async at => durable.rmdir(at('b')), ['.']],
    'chmod': [async at => durable.chmod(at('a/file'), 0o640), ['a/file']],
    'chown': [async at => durable.chown(at('a/file'), OWNER), ['a/file']],
    'flush': [async at => durable.flush(at('a/file')), ['a/file', 'a']],
    'flushTree': [async at => durable.flushTree(at('a')), ['a/file', 'a', '.']],
    'mkdir of an existing directory': [async at => durable.mkdir(at('b'), 0o700), []],
    'remove of a missing file': [async at => durable.remove(at('b/missing')), []]
  }
  for (const [name, [change, expected]] of Object.entries(cases)) {
    const at = setUp(t)
    let treeAtLastFlush = listTree(at('.'))
    const flushed: string[] = []
    await interceptFlushes(at('.'), async () => change(at), path => {
      flushed.push(path.replace(/lockkeeper-new-\w+$/, 'temp'))
      treeAtLastFlush = listTree(at('.'))
    })
    t.same(flushed, expected, name)
    t.same(treeAtLastFlush, listTree(at('.')), `${name} changes nothing after its last flush`)
  }
})

t.test('new content, with its mode, is on disk before it replaces the old', async t => {
  const at = setUp(t)
  const seen: unknown[] = []
  await interceptFlushes(at('.'), async () => durable.writeFile(at('a/file'), 'new', 0o666), path => {
    if (path === 'a') return
    seen.push(readFileSync(at(path), 'utf8'), statSync(at(path)).mode & 0o777, readFileSync(at('a/file'), 'utf8'))
  })
  t.same(seen, ['new', 0o666, 'old'])
})

t.test('a failed flush fails the write, unless the file system cannot flush', async t => {
  const at = setUp(t)
  const write = async (): Promise<void> => durable.writeFile(at('a/file'), 'new', 0o600)
  await t.rejects(interceptFlushes(at('.'), write, () => failWith('EIO')), { code: 'EIO' })
  t.equal(readFileSync(at('a/file'), 'utf8'), 'old')
  t.same(listTempFiles(at('.')), [])
  await t.rejects(interceptFlushes(at('.'), write, path => path === 'a' && failWith('EROFS')), { code: 'EROFS' })
  await t.resolves(interceptFlushes(at('.'), write, () => failWith('EINVAL')))
})

t.test('a write removes its own leftovers, but no other file', async t => {
  const at = setUp(t)
  const others = ['a/file.1', 'a/file.20261231', 'a/file.lockkeeper-new', 'a/other.lockkeeper-new-0a0a0a0a']
  for (const path of [LEFTOVER, ...others]) writeFileSync(at(path), 'a key')
  await durable.writeFile(at('a/file'), 'new', 0o600)
  t.same(listTree(at('.')), ['a', 'a/file', ...others, 'b'])
  await durable.removeLeftovers(at('a'))
  t.same(listTree(at('.')), ['a', 'a/file', ...others.slice(0, -1), 'b'])
})

t.test('a write starts over if another process takes its temporary file for a leftover', async t => {
  const at = setUp(t)
  let hasSwept = false
  async function sweepOnce (): Promise<void> {
    if (hasSwept) return
    hasSwept = true
    await durable.removeLeftovers(at('a'))
  }
  await interceptFlushes(at('.'), async () => durable.writeFile(at('a/file'), 'new', 0o600), sweepOnce)
  t.equal(readFileSync(at('a/file'), 'utf8'), 'new')

  const stream = durable.streamFile(at('a/file'), async () => durable.removeLeftovers(at('a')))
  await t.rejects(stream, { message: /another process has removed/ }, 'a stream cannot, and says so')
  t.equal(readFileSync(at('a/file'), 'utf8'), 'new')
})

t.test('a stream removes its leftovers only at its end, and even if it fails', async t => {
  const at = setUp(t)
  writeFileSync(at(LEFTOVER), 'a key')
  const wasKept = await durable.streamFile(at('a/file'), async () => existsSync(at(LEFTOVER)))
  t.ok(wasKept, 'it could be that of another stream')
  t.same(listTempFiles(at('.')), [])

  writeFileSync(at(LEFTOVER), 'a key')
  await t.rejects(durable.streamFile(at('a/file'), async () => failWith('ENOSPC')), { code: 'ENOSPC' })
  t.same(listTempFiles(at('.')), [])
})

t.test('a stream that was overtaken leaves the later ones alone', async t => {
  const at = setUp(t)
  await t.rejects(durable.streamFile(at('a/file'), async () => {
    await durable.removeLeftovers(at('a'))
    writeFileSync(at(LEFTOVER), 'a later stream')
  }))
  t.same(listTempFiles(at('.')), [LEFTOVER])
})

t.test('concurrent writes take effect in the order of the calls, even after a failure', async t => {
  const at = setUp(t)
  const results = await Promise.allSettled([
    durable.writeFile(at('a/file'), 'invalid mode', -1),
    durable.writeFile(at('a/file'), Buffer.alloc(2 ** 23), 0o600),
    durable.writeFile(at('a/file'), 'last', 0o600)
  ])
  t.same(results.map(({ status }) => status), ['rejected', 'fulfilled', 'fulfilled'])
  t.equal(statSync(at('a/file')).size, 'last'.length)
})

t.test('writeFile follows a symlink, and installFile replaces it', async t => {
  const at = setUp(t)
  symlinkSync(at('a/file'), at('b/link'))
  const flushed = await listFlushes(at('.'), async () => durable.writeFile(at('b/link'), 'new', 0o600))
  t.equal(flushed.at(-1), 'a')
  await durable.installFile(at('b/link'), 'installed', 0o600, OWNER)
  t.equal(readFileSync(at('a/file'), 'utf8'), 'new')
  t.ok(lstatSync(at('b/link')).isFile())
})

t.test('a file that root rewrites keeps its owner', { skip: !isRoot() && 'needs root' }, async t => {
  const at = setUp(t)
  chownSync(at('a/file'), 1_234, 5_678)
  await durable.writeFile(at('a/file'), 'new', 0o600)
  t.match(statSync(at('a/file')), { uid: 1_234, gid: 5_678 })
})

t.test('remove deletes a dangling symlink, but no directory', async t => {
  const at = setUp(t)
  symlinkSync('missing', at('b/link'))
  await durable.remove(at('b/link'))
  t.same(listTree(at('b')), [])
  await t.rejects(durable.remove(at('a')))
  t.ok(existsSync(at('a/file')))
})

t.test('a file system is flushed through a directory, and never all of them at once', async t => {
  const at = setUp(t)
  const binDir = t.testdir()
  writeFileSync(join(binDir, 'sync'), `#!/bin/sh\necho "$@" >> ${at('calls')}\n`, { mode: 0o755 })
  symlinkSync(at('a/file'), at('b/link'))
  const { PATH = '' } = process.env
  process.env['PATH'] = binDir
  t.teardown(() => { process.env['PATH'] = PATH })
  const { signal } = new AbortController()
  await durable.flushFileSystems([at('missing')], signal)
  await durable.flushFileSystems([at('b'), at('missing'), at('b/link')], signal)
  t.equal(readFileSync(at('calls'), 'utf8'), `-f ${at('b')}/. ${at('a')}/.\n`)
})
