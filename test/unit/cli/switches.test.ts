import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Command } from 'commander'
import type { Option } from 'commander'
import t from 'tap'
import { parseDocument } from 'yaml'
import { applyConfig, applySharedDryRun } from '../../../src/cli/config-file.ts'
import { loadProgram } from '../../../src/cli/program.ts'
import { parseRunOptions } from '../../../src/cli/restore-target.ts'
import { flattenCommands } from '../../../src/cli/run.ts'
import { addDryRunRefusal, applySwitchVariables, isSwitch } from '../../../src/cli/switches.ts'
import { variableName } from '../../../src/config/options.ts'
import { lockkeeper, temporaryDirectory } from '../../support/server.ts'

const commands = flattenCommands(await loadProgram()).filter(command => command.commands.length === 0)

/** Returns a copy of a command that has parsed `args`, without running it. */
function parse (original: Command, ...args: string[]): Command {
  const command = new Command()
  for (const option of original.options.filter(({ mandatory }) => !mandatory)) command.addOption(option)
  command.parseOptions(args)
  return command
}

function named (name: string): Command {
  const command = commands.find(candidate => candidate.name() === name)
  if (command === undefined) throw new Error(`there is no command ${name}`)
  return command
}

function applyYaml (command: Command, text: string): Command {
  applyConfig(command, parseDocument(text), 'config.yaml')
  return command
}

const SOURCES: Record<string, (command: Command, option: Option, text: string) => void> = {
  'a config file': (command, option, text) => { applyYaml(command, `${option.name()}: ${text}`) },
  'the environment': (command, option, text) => { applySwitchVariables(command, { [variableName(option)]: text }) }
}

for (const [source, apply] of Object.entries(SOURCES)) {
  t.test(`every switch in ${source} has the effect of its flag, has none, or is refused`, async t => {
    for (const command of commands) {
      for (const option of command.options.filter(isSwitch)) {
        const read = (parsed: Command): unknown => parsed.getOptionValue(option.attributeName())
        const resultOf = (text: string): unknown => {
          const parsed = parse(command)
          apply(parsed, option, text)
          return read(parsed)
        }
        const label = `${command.name()} --${option.name()}`
        const [on, off] = [read(parse(command, `--${option.name()}`)), read(parse(command))]
        t.strictSame(['true', 'yes', 'On', '1', 'false', 'no', 'OFF', '0'].map(resultOf),
          [on, on, on, on, off, off, off, off], label)
        t.throws(() => resultOf('maybe'), { code: 'InvalidUsage' }, label)
      }
    }
  })
}

t.test('a flag outranks a variable, and a variable outranks the file', async t => {
  const command = parse(named('defrag'), '--json')
  applySwitchVariables(command, { LOCKKEEPER_JSON: 'false', LOCKKEEPER_COMPACT: 'false' })
  t.has(applyYaml(command, 'json: false\ncompact: true').opts(), { json: true, compact: undefined })
})

t.test('refuses a switch without a value', async t => {
  t.throws(() => applyYaml(parse(named('defrag')), 'dry-run:'), { message: /"dry-run".*true or false/ })
})

t.test('refuses switches that conflict, wherever each is set', async t => {
  const create = named('create')
  t.throws(() => applyYaml(parse(create, '--with-ca-keys'), 'no-ca-keys: true'), { message: /--with-ca-keys/ })
  t.throws(() => applyYaml(parse(create, '--no-ca-keys'), 'with-ca-keys: true'), { message: /--no-ca-keys/ })
  t.has(applyYaml(parse(create), 'with-ca-keys: false\nno-ca-keys: true').opts(), { caKeys: false })
})

t.test('a value that looks like a number is read as it is written', async t => {
  t.has(applyYaml(parse(named('join')), 'name: 007\nmove-aside: 12e4').opts(), { name: '007', moveAside: '12e4' })
})

t.test('a restore takes its switches from the config file of `run`, but not its --pki-dir', async t => {
  const config = join(await temporaryDirectory(t), 'config.yaml')
  await writeFile(config, 'dry-run: yes\nno-fence: true\npki-dir: /pki\n')
  const restore = parse(named('restore'), '--config', config)
  await parseRunOptions(restore, loadProgram)
  t.has(restore.opts(), { dryRun: true, fence: false, pkiDir: undefined })
})

t.test('the command line refuses an invalid switch before it acts', async t => {
  const config = join(await temporaryDirectory(t), 'config.yaml')
  await writeFile(config, 'dry-run: perhaps\n')
  t.match(await lockkeeper('restore', '--config', config, 'backup.tar.gz'), { code: 2, stderr: /"dry-run"/ })
})

t.test('the manual can be read although a dry run is asked for', async t => {
  const command = new Command('docs')
  const rejectDryRun = addDryRunRefusal(command)
  applySwitchVariables(command, { LOCKKEEPER_DRY_RUN: 'true' })
  t.doesNotThrow(rejectDryRun)
})

t.test('every command that has a dry run takes it from the file in LOCKKEEPER_CONFIG', async t => {
  const config = join(await temporaryDirectory(t), 'config.yaml')
  await writeFile(config, 'dry-run: true\nforce: true\n')
  const lacksOption = (command: Command, name: string): boolean => command.options.every(({ long }) => long !== name)
  const installers = commands.filter(command => lacksOption(command, '--config') && !lacksOption(command, '--dry-run'))
  t.not(installers.length, 0)
  for (const command of installers.map(original => parse(original))) {
    await applySharedDryRun(command, { LOCKKEEPER_CONFIG: config })
    t.hasStrict(command.opts(), { dryRun: true, force: undefined })
  }
})
