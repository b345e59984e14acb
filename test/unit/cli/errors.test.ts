import t from 'tap'
import { describeError, fileErrorRemediation } from '../../../src/cli/errors.ts'
import { LockkeeperError, RefusedError, UsageError } from '../../../src/lib/errors.ts'

function systemError (code: string, syscall: string, path?: string): Error {
  return Object.assign(new Error('system call failed'), { code, syscall, path })
}

t.test('suggests a fix for a full disk, a read-only disk and an inaccessible data directory', async t => {
  const dataDir = t.testdir()
  const missingDir = `${dataDir}/missing`
  const cases = [
    [systemError('ENOSPC', 'write'), dataDir, /disk space/],
    [systemError('EROFS', 'open', `${dataDir}/etcd.json`), dataDir, /read-only.*--data-dir/],
    [systemError('ENOENT', 'mkdir', `${dataDir}/members`), dataDir, /read-only.*--data-dir/],
    [systemError('EACCES', 'open', `${dataDir}/etcd.json`), dataDir, /chown -R \d+ .+` as root/],
    [systemError('EACCES', 'mkdir', missingDir), missingDir, /as root.*--data-dir/],
    [systemError('EACCES', 'mkdir', missingDir), `${missingDir}/nested`, /as root.*--data-dir/]
  ] as const
  for (const [error, directory, expected] of cases) {
    t.match(fileErrorRemediation(error, directory, false), expected)
    const wrapped = new LockkeeperError('outer', { cause: new LockkeeperError('inner', { cause: error }) })
    t.match(fileErrorRemediation(wrapped, directory, false), expected, 'follows the cause chain')
  }
})

t.test('suggests nothing for other errors', async t => {
  const dataDir = t.testdir()
  const errors = [
    systemError('EACCES', 'open', '/other'),
    systemError('ENOENT', 'open', `${dataDir}/token`),
    new Error('member ENOSPC not found')
  ]
  for (const error of errors) t.equal(fileErrorRemediation(error, dataDir, false), undefined)
})

t.test('does not advise root to take over another user\'s directory', async t => {
  const dataDir = t.testdir()
  t.equal(fileErrorRemediation(systemError('EACCES', 'open', `${dataDir}/server.json`), dataDir, true), undefined)
})

t.test('does not suggest chown if the error already advises running as another user', async t => {
  const dataDir = t.testdir()
  const cause = systemError('EACCES', 'open', `${dataDir}/server.json`)
  const error = new UsageError('cannot read server.json', { code: 'InsufficientPrivileges', cause })
  t.equal(fileErrorRemediation(error, dataDir, false), undefined)
})

t.test('maps errors to exit codes, and includes a stack trace only for programming errors', async t => {
  t.has(describeError(new LockkeeperError('failed')), { message: { summary: 'failed' }, exitCode: 1 })
  t.has(describeError(new UsageError('bad flag')), { message: { summary: 'bad flag' }, exitCode: 2 })
  t.has(describeError(new RefusedError('refused')), { message: { summary: 'refused' }, exitCode: 3 })
  t.match(describeError(new TypeError('bug')), { message: { summary: /errors\.test\.ts/ }, exitCode: 1 })
})
