import { readFileSync } from 'node:fs'
import { Command } from 'commander'
import t from 'tap'
import { parse } from 'yaml'
import { installCommand } from '../../src/cli/commands/install.ts'
import { uninstallCommand } from '../../src/cli/commands/uninstall.ts'
import { isJoinApiEnabled } from '../../src/server/k0s/command.ts'

interface Host {
  readonly role: string
  readonly files: ReadonlyArray<{ readonly dst: string }>
  readonly installFlags: readonly string[]
  readonly hooks: { readonly install: { readonly before: readonly string[] } } &
    Record<'apply' | 'reset', { readonly after: readonly string[] }>
}

const text = readFileSync(new URL('../../deploy/k0sctl.yaml', import.meta.url), 'utf8')
const controllers = (parse(text) as { spec: { hosts: Host[] } }).spec.hosts.filter(({ role }) => role !== 'worker')

/** Parses a hook's Lockkeeper command with the real CLI definitions, without running it. Throws if it is invalid. */
function parseHook (lines: readonly string[]): { executable: string, command: string, options: object } {
  const [commandLine = ''] = /(?<=sudo )\S+\/lockkeeper [^#<\n]*/.exec(lines.join('\n')) ?? []
  const [executable = '', ...args] = commandLine.trim().split(' ')
  const program = new Command().exitOverride().addCommand(installCommand()).addCommand(uninstallCommand())
  let options = {}
  for (const command of program.commands.flatMap(group => group.exitOverride().commands)) {
    command.exitOverride().action(() => { options = command.opts() })
  }
  program.parse(args, { from: 'user' })
  return { executable, command: args.slice(0, 2).join(' '), options }
}

t.test('disables the built-in join API on every controller', async t => {
  t.same(controllers.map(({ installFlags }) => isJoinApiEnabled(installFlags)), [false, false, false])
})

t.test('installs the uploaded executable before the first start of a new controller, and on existing ones', async t => {
  for (const { files, hooks } of controllers) {
    const hook = parseHook(hooks.install.before)
    t.has(hook, { executable: files[0]?.dst, command: 'install server', options: { k0s: true } })
    t.same(parseHook(hooks.apply.after), hook)
  }
})

t.test('no hook can wait at a prompt', async t => {
  const lines = controllers.flatMap(({ hooks }) => [...hooks.install.before, ...hooks.apply.after])
  t.same(lines.filter(line => /install server/.test(line) && !/--yes|< \/dev\/null/.test(line)), [])
})

t.test('uninstalls without a prompt after a reset', async t => {
  for (const { hooks } of controllers) {
    t.has(parseHook(hooks.reset.after), { command: 'uninstall server', options: { yes: true } })
  }
})
