import { mkdirSync, readdirSync, renameSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { isLocked, isLockFile, tryLock, tryLockDirectory } from '../../../src/lib/directory-lock.ts'
import { startContender } from '../../support/lock-holder.ts'

t.test('excludes a second holder until the first releases, and then leaves no file', async t => {
  const directory = t.testdir()
  const release = await tryLockDirectory(directory)
  t.equal(await tryLockDirectory(directory), undefined)
  t.same(readdirSync(directory).map(isLockFile), [true])
  t.notOk(await isLocked(directory, 'other'), 'each name is a separate lock')
  release!()
  release!()
  t.same(readdirSync(directory), [])
  t.notOk(await isLocked(directory))
  t.notOk(await isLocked(join(directory, 'missing')))
})

t.test('works in a directory with a long path, and follows it when it is renamed', async t => {
  const parent = t.testdir()
  const [before, after] = [join(parent, 'a'.repeat(200)), join(parent, 'b'.repeat(200))]
  mkdirSync(before)
  const release = await tryLock(before, 'owner')
  renameSync(before, after)
  t.ok(await isLocked(after))
  release!()
  t.same(readdirSync(after), [])
})

t.test('exactly one of several simultaneous callers wins', async t => {
  const directory = t.testdir()
  const releases = await Promise.all(Array.from({ length: 8 }, async () => tryLockDirectory(directory)))
  t.equal(releases.filter(release => release !== undefined).length, 1)
  for (const release of releases) release?.()
})

t.test('looking at a lock never makes a caller lose it', async t => {
  const directory = t.testdir()
  const [, release] = await Promise.all([isLocked(directory), tryLockDirectory(directory), isLocked(directory)])
  t.ok(release)
  release?.()
})

t.test('a stopped process keeps its lock, and a killed one loses it', async t => {
  const directory = t.testdir()
  const holder = startContender(t)
  t.ok(await holder.run('lock', directory))
  holder.child.kill('SIGSTOP')
  const staleFiles = readdirSync(directory)
  const probes = await Promise.all(Array.from({ length: 600 }, async () => isLocked(directory)))
  t.notOk(probes.includes(false), 'even once its backlog is full')

  await holder.kill()
  t.notOk(await isLocked(directory))
  t.same(readdirSync(directory), staleFiles, 'looking changes nothing')
  const release = await tryLockDirectory(directory)
  release!()
  t.same(readdirSync(directory), [], 'the next holder deletes the stale file')
})

t.test('ignores entries that are not sockets, and does not follow a link to one', async t => {
  const root = t.testdir({ held: {}, free: { '.lock-owner.file': '', '.lock-owner.directory': {} } })
  const [held, free] = [join(root, 'held'), join(root, 'free')]
  t.teardown((await tryLockDirectory(held))!)
  symlinkSync(join(held, readdirSync(held)[0]!), join(free, '.lock-owner.link'))
  const release = await tryLockDirectory(free)
  t.ok(release)
  release?.()
})

t.test('a directory that cannot hold a socket stops every caller, unless its disk is full or read-only', async t => {
  await t.rejects(tryLock('/proc/self', 'owner'), { code: 'LockNotCreated' })
  await t.rejects(tryLockDirectory('/proc/self'), { code: 'LockNotCreated' })
})

t.test('the error names the lock\'s file, and not the descriptor through which it was opened', async t => {
  const message = /^cannot create a lock in \/proc\/self: [^/]+ \.lock-owner\./
  await t.rejects(tryLock('/proc/self', 'owner'), { message })
})

t.test('a worker of node:cluster holds its lock itself', async t => {
  const directory = t.testdir()
  const worker = startContender(t, [], { isClusterWorker: true })
  t.ok(await worker.run('lockIfPossible', directory))
  t.equal(await tryLockDirectory(directory), undefined)
})
