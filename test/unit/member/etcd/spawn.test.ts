import { spawnSync } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { closeSync, existsSync, fstatSync, readdirSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { formatLine } from '../../../../src/lib/message.ts'
import { followSpool, openSpool } from '../../../../src/member/etcd/log-spool.ts'
import { describeExit, etcdEnvironment, spawnEtcd } from '../../../../src/member/etcd/spawn.ts'
import { startProcess, temporaryDirectory } from '../../../support/server.ts'
import { until } from '../../../support/until.ts'

const describe = (...args: Parameters<typeof describeExit>): string => formatLine(describeExit(...args))

t.test('strips secrets, ETCD_* flags and proxy settings from the environment', async t => {
  const allowed = { PATH: '/usr/bin', HOME: '/root', GOMAXPROCS: '2', ETCD_UNSUPPORTED_ARCH: 'arm' }
  t.same(etcdEnvironment({
    ...allowed,
    LOCKKEEPER_TOKEN: 'secret',
    ETCDCTL_PASSWORD: 'secret',
    ETCD_FORCE_NEW_CLUSTER: 'true',
    HTTPS_PROXY: 'http://proxy:3128'
  }), allowed)
})

t.test('describes an exit with the fatal message, and adds a hint for known errors', async t => {
  const describeFatalError = (error: string, ...earlierLines: string[]): string => {
    const lastLine = JSON.stringify({ level: 'fatal', msg: 'discovery failed', error })
    return describe({ code: 1, signal: null, lastLines: [...earlierLines, lastLine] })
  }
  const diskFull = describeFatalError('no space left on device')
  t.equal(diskFull, 'etcd exited (exit code 1): discovery failed: no space left on device')
  for (const [version, isSafe] of [['3.6.17', true], ['3.7.4', false], [undefined, false]] as const) {
    const start = JSON.stringify({ 'msg': 'starting an etcd server', 'etcd-version': version })
    const message = describeFatalError('membership: too many learner members in cluster', start)
    t.match(message, /^etcd exited .*in cluster\. After an upgrade/)
    t.equal(message.includes('--max-learners=9'), isSafe, `more learners with ${version ?? 'an unknown version'}`)
  }
})

t.test('a child keeps logging while its parent is frozen, and every line is forwarded afterwards', async t => {
  const directory = await temporaryDirectory(t)
  const marker = join(directory, 'done')
  const lines: string[] = []
  const child = await spawnEtcd({
    binary: 'sh',
    args: ['-c', 'seq -f %0100g 20000; printf "panic: disk full" >&2; touch "$0"; exit 2', marker],
    pidFile: join(directory, 'pid'),
    onLine: line => { lines.push(line) }
  })
  // Blocks the event loop until the child has written far more than a pipe holds.
  spawnSync('sh', ['-c', 'until [ -e "$0" ]; do sleep 0.02; done', marker], { timeout: 30_000 })
  t.ok(existsSync(marker))
  t.equal(describe(await child.exited), 'etcd exited (exit code 2): disk full')
  t.equal(lines.filter((line, index) => Number(line) === index + 1).length, 20_000)
})

t.test('the child is terminated when its parent is killed', async t => {
  const directory = await temporaryDirectory(t)
  const [started, terminated] = [join(directory, 'started'), join(directory, 'terminated')]
  const script = `trap ': >${terminated}; exit' TERM; : >${started}; while :; do /bin/sleep 0.05; done`
  const options = { binary: '/bin/sh', args: ['-c', script], pidFile: join(directory, 'pid') }
  const module = new URL('../../../../src/member/etcd/spawn.ts', import.meta.url).href
  const code = `await (await import('${module}')).spawnEtcd({ ...${JSON.stringify(options)}, onLine () {} })
    console.log('spawned')`
  const args = [process.execPath, '--import=tsx', '--input-type=module', '--eval', code]
  const parent = startProcess(t, args, { NODE_OPTIONS: '' }, 'SIGKILL')
  await until('the child runs', () => parent.stdout() !== '' && existsSync(started))
  t.notOk(existsSync(terminated))
  await parent.stop('SIGKILL')
  await t.resolves(until('the child is terminated', () => existsSync(terminated)))
})

t.test('the log spool truncates forwarded output and continues reading', async t => {
  const fd = openSpool([await temporaryDirectory(t)])
  const child = new EventEmitter()
  const lengths: number[] = []
  const drained = followSpool(fd, once(child, 'exit'), line => { lengths.push(line.length) })
  writeSync(fd, 'x'.repeat(2 ** 21))
  await until('the spool is truncated', () => fstatSync(fd).size === 0)
  writeSync(fd, 'last\n')
  child.emit('exit')
  await drained
  t.same(lengths, [2 ** 20, 2 ** 20, 4])
})

t.test('the log spool skips unusable directories and leaves no file behind', async t => {
  const directory = await temporaryDirectory(t)
  const missing = join(directory, 'missing')
  closeSync(openSpool([missing, directory]))
  t.same(readdirSync(directory), [])
  t.throws(() => openSpool([missing]), /Set TMPDIR/)
})

t.test('describes an exit due to an invalid flag, which etcd logs as a warning', async t => {
  const line = JSON.stringify({ level: 'warn', msg: 'failed to verify flags', error: 'invalid value' })
  t.equal(describe({ code: 1, signal: null, lastLines: [line] }),
    'etcd exited (exit code 1): failed to verify flags: invalid value')
})

t.test('a known error gets its own remediation instead of the advice to rejoin', async t => {
  const describePanic = (message: string): string =>
    describe({ code: 2, signal: null, lastLines: [`panic: ${message}`] }, 'Rejoin')
  t.match(describePanic('invalid downgrade; server version is lower than determined cluster version'), /newer etcd$/)
  t.match(describePanic('something else'), /something else\. Rejoin$/)
})
