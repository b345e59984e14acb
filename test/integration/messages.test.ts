/** The layout of errors, as a command prints it. The other tests undo that layout. */
import { spawnSync } from 'node:child_process'
import { closeSync, fstatSync, openSync, readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { commandLine, lockkeeper, temporaryDirectory } from '../support/server.ts'

const directory = await temporaryDirectory(t)
const [program = '', ...joinArgs] = commandLine(['join', '--json', `--data-dir=${join(directory, 'member')}`])
const HINT = 'Run `lockkeeper token create` on a node of the cluster, and pass the token with `--token-file -`'

t.test('stderr has a line for each part and command, and --json has a field for each part', async t => {
  const { stdout, stderr } = spawnSync(program, joinArgs, { encoding: 'utf8' })
  t.strictSame(stderr.split('\n'), [
    'lockkeeper: a join token is required',
    'hint: Run',
    '    lockkeeper token create',
    '  on a node of the cluster, and pass the token with `--token-file -`',
    ''
  ])
  const summary = 'a join token is required'
  t.strictSame(JSON.parse(stdout),
    { kind: 'error', code: 'TokenMissing', message: `${summary}. ${HINT}`, summary, hint: HINT })
})

t.test('the journal gets one line', async t => {
  const journal = join(directory, 'journal')
  const fd = openSync(journal, 'w')
  const { dev, ino } = fstatSync(fd)
  const env = { ...process.env, JOURNAL_STREAM: `${dev}:${ino}` }
  spawnSync(program, joinArgs, { stdio: ['ignore', 'ignore', fd], env })
  closeSync(fd)
  t.equal(readFileSync(journal, 'utf8'), `lockkeeper: a join token is required. ${HINT}\n`)
})

t.test('a command without a dry run refuses to change anything if the config file asks for one', async t => {
  const config = join(directory, 'dry-run.yaml')
  await writeFile(config, 'dry-run: true\n')
  const options = [`--config=${config}`, `--data-dir=${directory}`]
  t.match(await lockkeeper('member', 'remove', 'm1', '--yes', ...options), { code: 2, stderr: /has no dry run/ })
  t.match(await lockkeeper('member', 'list', ...options), { code: 1, stderr: /cannot locate etcd/ })
})

t.test('a host that has only a ballot points to its election', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeFile(join(dataDir, 'election.json'), '{}')
  t.match(await lockkeeper('status', `--data-dir=${dataDir}`), { code: 1, stderr: /still electing a founder/ })
})

t.test('an argument that a command does not take is refused, and not repeated', async t => {
  const cases = [
    [['init', 'secret'], 'expected none. Put etcd flags after --'],
    [['run', 'secret'], 'expected none. Use --token-file for the token'],
    [['join', 'secret', 'other'], 'expected one token. Put etcd flags after --'],
    [['restore', 'secret', 'other'], 'expected one file. Put etcd flags after --']
  ] as const
  for (const [args, text] of cases) {
    const { code, stderr } = await lockkeeper(...args, `--data-dir=${directory}`)
    t.strictSame([code, stderr], [2, `lockkeeper: too many arguments: ${text}\n`])
  }
})
