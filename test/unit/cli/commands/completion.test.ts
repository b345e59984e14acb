import { execFile } from 'node:child_process'
import { readdir } from 'node:fs/promises'
import { promisify } from 'node:util'
import t from 'tap'
import { loadProgram } from '../../../../src/cli/program.ts'
import { commandLine, lockkeeper, temporaryDirectory } from '../../../support/server.ts'

const PATHS = [':0']
const NOTHING = [':4']

t.test('commands, options, choices and paths are completed', async t => {
  const printed: string[] = []
  const record = (text: string): void => { printed.push(text.split(/[\t\n]/)[0] ?? '') }
  t.capture(console, 'log', record)
  const cases: Record<string, readonly string[]> = {
    'inst': ['install', ...NOTHING],
    'member re': ['remove', ...NOTHING],
    'install member --yes --token-f': ['--token-file', ...NOTHING],
    'token create --role v': ['viewer', ...NOTHING],
    'token create --role=v': ['viewer', ...NOTHING],
    'token create --role = v': ['viewer', ...NOTHING],
    'completion z': ['zsh', ...NOTHING],
    'restore --name ': NOTHING,
    'restore --for': ['--force', ...NOTHING],
    'restore --force ': PATHS,
    'run --token-file ': PATHS,
    'run --pki-dir=': PATHS,
    'run --pki-dir =': PATHS,
    'token create > ': PATHS
  }
  for (const [line, expected] of Object.entries(cases)) {
    await (await loadProgram(['complete'])).parseAsync(['complete', '--', ...line.split(' ')], { from: 'user' })
    t.same(printed.splice(0), expected, line)
  }
})

t.test('the script for bash runs no part of the command line', async t => {
  const cwd = await temporaryDirectory(t)
  const script = `lockkeeper () { ${commandLine([]).map(arg => `'${arg}'`).join(' ')} "$@"; }
    ${(await lockkeeper('completion', 'bash')).stdout}
    COMP_WORDS=(lockkeeper token create '$(touch a)' '>' b --ro) COMP_CWORD=6
    cd ${cwd} && _lockkeeper && echo "\${COMPREPLY[@]}"`
  t.equal((await promisify(execFile)('bash', ['-c', script])).stdout, '--role\n')
  t.same(await readdir(cwd), [])
})

t.test('zsh and fish get a script, and other shells an error', async t => {
  const [zsh, fish, other] = await Promise.all(['zsh', 'fish', 'csh'].map(async name => lockkeeper('completion', name)))
  t.match(zsh, { code: 0, stdout: /^#compdef lockkeeper/ })
  t.match(fish, { code: 0, stdout: 'complete -c lockkeeper' })
  t.match(other, { code: 2, stderr: 'bash, zsh, fish' })
})
