/** Checks what a token grants, how commands read one, and that they never print one that is in the wrong place. */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { decodeJoinToken, encodeJoinToken } from '../../src/api/tokens/join-token.ts'
import { answerPrompt } from './support/prompt.ts'
import { commandLine, createJoinToken, lockkeeper, startServer, temporaryDirectory } from '../support/server.ts'

const PROMPT = 'Join token'
const server = await startServer(t)
const token = await createJoinToken(server)
const directory = await temporaryDirectory(t)
const dataDirFlag = `--data-dir=${join(directory, 'member')}`
const checkCommand = commandLine(['join', '--check', '--json', '--name=m2', dataDirFlag, '--token-file', '-'])

/** Runs `join --check` on a pseudo-terminal, and types `input` at its prompt. */
const typeAtPrompt = async (input: string) => answerPrompt(checkCommand, PROMPT, async () => input)

t.test('--token-file - reads the token from a pipe', async t => {
  const child = spawn(checkCommand[0]!, checkCommand.slice(1), { stdio: ['pipe', 'ignore', 'inherit'] })
  child.stdin.end(`${token}\n`)
  t.same(await once(child, 'exit'), [0, null])
})

t.test('on a terminal, --token-file - reads a token of more than 4096 bytes without echo', async t => {
  const decoded = decodeJoinToken(token)
  if (!decoded.ok) throw new Error(decoded.message)
  const fallbackServers = [`https://127.0.0.1:1/${randomBytes(4_096).toString('hex')}`]
  const longToken = encodeJoinToken({ ...decoded.token, fallbackServers })
  const { code, output } = await typeAtPrompt(`${longToken}\r`)
  t.equal(code, 0, output)
  t.notMatch(output, 'H4sI')
})

t.test('Ctrl-C at the token prompt ends the command', async t => {
  t.match(await typeAtPrompt('\x03'), { code: 1, output: '"code":"Interrupted"' })
})

t.test('a token in the wrong place is not echoed', async t => {
  const configFile = join(directory, 'config.yaml')
  await writeFile(configFile, `name: !${token.slice(20)} m2\n${token}: 1\n`)
  const commands = [
    [token],
    ['join', `--token=${token}`],
    ['join', '--json', dataDirFlag, '--token-file', token],
    ['join', '--json', dataDirFlag, '--', token],
    ['join', '--config', configFile],
    ['token', 'revoke', `--data-dir=${server.dataDir}`, token]
  ]
  const fragments = token.slice(20).match(/.{16}/g)!
  await Promise.all(commands.map(async args => {
    const { code, stdout, stderr } = await lockkeeper(...args)
    t.not(code, 0)
    t.same(fragments.filter(fragment => (stdout + stderr).includes(fragment)), [], args.join(' ').slice(0, 40))
  }))
})

t.test('`with-ca-keys: false` withholds the keys, where they are the default', async t => {
  const { dataDir } = server
  const config = join(await temporaryDirectory(t), 'config.yaml')
  await writeFile(config, 'with-ca-keys: false\n')
  await createJoinToken({ dataDir }, '--description=default')
  await createJoinToken({ dataDir }, '--description=withheld', `--config=${config}`)
  const { stdout } = await lockkeeper('token', 'list', `--data-dir=${dataDir}`)
  t.match(stdout, / yes +none recorded +default$/m)
  t.match(stdout, / no +none recorded +withheld$/m)
})

t.test('`token list` and `token revoke --all` show that a token has given out the CA keys', async t => {
  const run = async (...args: string[]) => lockkeeper('token', ...args, `--data-dir=${server.dataDir}`)
  const bearer = await createJoinToken(server, '--format=bearer', '--uses=1')
  const id = bearer.slice(0, 6)
  t.match(await server.request('GET', '/v1beta1/ca', bearer), { status: 200 })
  t.match((await run('list')).stdout, new RegExp(`^${id} .* 0 of 1 .* once, to 127.0.0.1 at `, 'm'))

  for (const args of [[], [id, '--all'], [id, 'no-id']]) t.has(await run('revoke', ...args), { code: 2, stdout: '' })
  t.match(await run('revoke', '--all'), { code: 0, stdout: `token ${id} revoked; it gave out the CA keys once` })
  t.same(JSON.parse((await run('list', '--json')).stdout), [])
})
