import t from 'tap'
import { LockkeeperError, wrapError } from '../../../src/lib/errors.ts'
import { formatBlock, formatHint, formatLine } from '../../../src/lib/message.ts'
import { quoteShellArg } from '../../../src/lib/sanitize.ts'

const MESSAGE = {
  summary: 'cannot start m1: it has no data',
  evidence: ['/srv/etcd is empty', 'No changes were made'],
  hint: 'To rejoin, run `lockkeeper join --token-file -` with a token from `lockkeeper token create`',
  runbook: '"Quorum is lost" in docs/runbooks.md'
}

t.test('a terminal shows each part, and each command to copy, on its own line', async t => {
  t.strictSame(formatBlock(MESSAGE).split('\n'), [
    'cannot start m1: it has no data',
    '  /srv/etcd is empty',
    '  No changes were made',
    'hint: To rejoin, run',
    '    lockkeeper join --token-file -',
    '  with a token from `lockkeeper token create`',
    'see: "Quorum is lost" in docs/runbooks.md'
  ])
  t.equal(formatBlock({ summary: 'failed' }), 'failed')
})

t.test('a log has all parts in one line', async t => {
  t.equal(formatLine(MESSAGE), `${MESSAGE.summary}. /srv/etcd is empty. No changes were made. ${MESSAGE.hint}. ` +
  'See "Quorum is lost" in docs/runbooks.md')
})

t.test('a command stays whole, whatever its arguments contain', async t => {
  for (const path of ['/a b', '/it\'s', '/a`b`', '/$&', '/run `reboot`']) {
    const command = `chown -R etcd ${quoteShellArg(path)}`
    t.equal(formatHint(`Run \`${command}\`.`, ''), `Run\n  ${command}`)
  }
})

t.test('evidence is never taken for a command', async t => {
  t.equal(formatBlock({ summary: 'run `a`', evidence: ['run `b`'] }), 'run `a`\n  run `b`')
})

t.test('an error keeps the parts of its cause', async t => {
  const wrapped = new LockkeeperError(wrapError('cannot install', new LockkeeperError(MESSAGE)))
  t.strictSame(wrapped.parts, { ...MESSAGE, summary: `cannot install: ${MESSAGE.summary}` })
  t.equal(wrapped.message, formatLine(wrapped.parts))
})
