/** Directory locks between real processes, users and network namespaces. Requires root. */
import { execFileSync } from 'node:child_process'
import { chmodSync, chownSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { isLocked } from '../../../src/lib/directory-lock.ts'
import { pollUntil } from '../../../src/lib/poll.ts'
import { startContender } from '../../support/lock-holder.ts'
import type { Contender } from '../../support/lock-holder.ts'

const SERVICE_UID = 64_001
const OTHER_UID = 64_002

function createDirectory (t: Test, mode: number, uid = 0): string {
  const directory = mkdtempSync(join(tmpdir(), 'locks-'))
  t.teardown(() => { rmSync(directory, { recursive: true }) })
  chownSync(directory, uid, uid)
  chmodSync(directory, mode)
  return directory
}

async function startAs (t: Test, uid: number): Promise<Contender> {
  const contender = startContender(t)
  await contender.run('setuid', String(uid))
  return contender
}

t.test('exactly one of many processes wins each round, also after the last winner was killed', async t => {
  const directory = createDirectory(t, 0o700)
  let contenders = Array.from({ length: 12 }, () => startContender(t))
  const winnerCounts = new Set<number>()
  for (let round = 1; round <= 200; round++) {
    const results = await Promise.all(contenders.map(async ({ run }) => run('lock', directory)))
    const winners = contenders.filter((_, index) => results[index])
    winnerCounts.add(winners.length)
    const isKilled = round % 25 === 1
    for (const winner of winners) await (isKilled ? winner.kill() : winner.run('release'))
    if (isKilled) contenders = contenders.filter(contender => !winners.includes(contender))
  }
  t.same([...winnerCounts], [1])
  t.same(readdirSync(directory), [])
})

t.test('excludes a process in another network and PID namespace', async t => {
  const directory = createDirectory(t, 0o700)
  const container = ['unshare', '--net', '--pid', '--mount-proc', '--kill-child']
  const [first, second] = [startContender(t, container), startContender(t, container)]
  t.ok(await first.run('lock', directory))
  t.notOk(await second.run('lock', directory))
  await first.run('release')
  t.ok(await second.run('lock', directory))
})

t.test('a user who cannot write to the directory sees the lock, but cannot hold it', async t => {
  const directory = createDirectory(t, 0o755)
  const root = startContender(t)
  const other = await startAs(t, OTHER_UID)
  t.notOk(await other.run('lockIfPossible', directory))
  t.ok(await root.run('lock', directory))
  t.ok(await other.run('isLocked', directory))
})

t.test('another user\'s socket in a shared directory blocks neither root nor the owner', async t => {
  const directory = createDirectory(t, 0o1777, SERVICE_UID)
  t.ok(await (await startAs(t, OTHER_UID)).run('lock', directory))
  t.notOk(await isLocked(directory))
  t.ok(await (await startAs(t, SERVICE_UID)).run('lock', directory))
  t.ok(await isLocked(directory))
})

t.test('root\'s lock excludes the owner of the directory only while root is running', async t => {
  const directory = createDirectory(t, 0o700, SERVICE_UID)
  const root = startContender(t)
  const service = await startAs(t, SERVICE_UID)
  t.ok(await root.run('lock', directory))
  t.notOk(await service.run('lock', directory))
  await root.kill()
  t.ok(await service.run('lock', directory))
  t.equal(readdirSync(directory).length, 1)
})

t.test('a holder that has dropped its privileges keeps the lock, and can release it', async t => {
  const directory = createDirectory(t, 0o700)
  const holder = startContender(t)
  await holder.run('lock', directory)
  await holder.run('setuid', String(SERVICE_UID))
  t.ok(await isLocked(directory))
  await holder.run('release')
  t.notOk(await isLocked(directory))
})

t.test('a copy of a locked directory is not locked, whatever its modes', async t => {
  const directory = createDirectory(t, 0o700, SERVICE_UID)
  await startContender(t).run('lock', directory)
  const service = await startAs(t, SERVICE_UID)
  for (const option of ['--archive', '--recursive']) {
    const copy = createDirectory(t, 0o700, SERVICE_UID)
    execFileSync('cp', [option, `${directory}/.`, copy])
    t.ok(await service.run('lock', copy), option)
  }
})

t.test('a full disk does not stop the caller, who takes the lock once there is space', async t => {
  const directory = createDirectory(t, 0o700)
  execFileSync('mount', ['--types=tmpfs', '--options=nr_inodes=2', 'tmpfs', directory])
  t.teardown(() => { execFileSync('umount', ['--lazy', directory]) })
  writeFileSync(join(directory, 'last-inode'), '')
  t.ok(await startContender(t).run('lockIfPossible', directory))
  t.notOk(await isLocked(directory))
  rmSync(join(directory, 'last-inode'))
  t.ok(await pollUntil(async () => isLocked(directory), { intervalMs: 50, timeoutMs: 10_000 }))
})

t.test('nor does a read-only disk', async t => {
  const directory = createDirectory(t, 0o700)
  execFileSync('mount', ['--types=tmpfs', '--read-only', 'tmpfs', directory])
  t.teardown(() => { execFileSync('umount', ['--lazy', directory]) })
  t.ok(await startContender(t).run('lockIfPossible', directory))
})

t.test('a free port is found even if a local user has locked them all', async t => {
  const source = JSON.stringify(join(import.meta.dirname, '../../../src/member/etcd/free-port.ts'))
  // One process may not be allowed enough file descriptors for the whole range.
  const script = `
    import { execFileSync } from 'node:child_process'
    import { createSocket } from 'node:dgram'
    import { once } from 'node:events'
    import { findFreePort } from ${source}
    const first = Number(process.argv[1])
    for (let i = 0; i < 10000; i++) await once(createSocket('udp4').unref().bind(first + i), 'listening')
    if (first === 12000) execFileSync(process.execPath, [...process.execArgv, '22000'], { stdio: 'inherit' })
    else console.log(await findFreePort())`
  const node = [process.execPath, '--import=tsx', '--input-type=module', '--eval', script, '12000']
  t.ok(Number(execFileSync('unshare', ['--net', ...node], { encoding: 'utf8' })) >= 32_000)
})
