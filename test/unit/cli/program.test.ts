import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Command } from 'commander'
import t from 'tap'
import { ActionCommand } from '../../../src/cli/command.ts'
import { loadProgram } from '../../../src/cli/program.ts'
import { flattenCommands } from '../../../src/cli/run.ts'
import { lockkeeper, temporaryDirectory } from '../../support/server.ts'

const listNames = (program: Command): string[] => flattenCommands(program).slice(1).map(command => command.name())

t.test('loads only the selected command', async t => {
  t.same(listNames(await loadProgram(['member', 'recover', '--help'])), ['member', 'recover'])
  t.same(listNames(await loadProgram(['--version'])), [])
  for (const command of (await loadProgram()).commands) {
    t.same(listNames(await loadProgram([command.name()])), flattenCommands(command).map(each => each.name()))
  }
})

t.test('loads all commands if none is selected', async t => {
  const all = listNames(await loadProgram())
  for (const name of ['--help', 'jion', 'constructor']) t.same(listNames(await loadProgram([name])), all, name)
})

t.test('a config file may contain the options of commands that are not loaded', async t => {
  const directory = await temporaryDirectory(t)
  const config = join(directory, 'config.yaml')
  await writeFile(config, 'ttl: 5m\n')
  t.match(await lockkeeper('health', '--config', config, '--data-dir', directory), { code: 1, stderr: /no server/ })
  await writeFile(config, 'tll: 5m\n')
  t.match(await lockkeeper('health', '--config', config), { code: 2, stderr: /unknown option "tll"/ })
})

t.test('every command declares when it drops root, and only the installer keeps it with a --data-dir', async t => {
  const hasAction = (command: Command): boolean => command.commands.length === 0 || command instanceof ActionCommand
  for (const command of flattenCommands(await loadProgram()).filter(hasAction)) {
    if (!(command instanceof ActionCommand)) throw new Error(`${command.name()} is not an ActionCommand`)
    const { dropPrivileges } = command.traits
    const dataDir = command.options.find(({ long }) => long === '--data-dir')
    const mayKeepRoot = dataDir === undefined || command.parent?.name() === 'install'
    t.equal(dropPrivileges === 'never', mayKeepRoot, command.name())
    const dropsFirst = typeof dropPrivileges === 'function' || dropPrivileges === 'for-target'
    if (dropsFirst) t.ok(dataDir?.defaultValue ?? dataDir?.mandatory, 'it has a directory')
  }
})

t.test('the help omits the commands that only service units and shells run', async t => {
  const help = flattenCommands(await loadProgram()).map(command => command.helpInformation()).join('')
  t.match(help, /^ {2}unfence /m)
  t.notMatch(help, /^ {2}(guard|handover|recover|complete) /m)
})

t.test('a long help lists its options in groups, with the common ones first', async t => {
  const commands = flattenCommands(await loadProgram())
  for (const command of commands) {
    const groups = command.helpInformation().split('\n\n').map(group => group.match(/^ {2}-/gm)?.length ?? 0)
    t.ok(Math.max(...groups) <= 14, `no group of ${command.name()} is long`)
  }
  const member = commands.find(command => command.name() === 'member' && command.parent?.name() === 'install')
  t.match(member?.helpInformation(), /^Options:\n {2}--init .*^Replacing a member:\n {2}--rejoin /ms)
})
