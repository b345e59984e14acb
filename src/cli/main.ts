#!/usr/bin/env node
/** The command line. Each command has a module of its own. */
import { Command, CommanderError } from 'commander'
import { sanitizeLines } from '../lib/sanitize.ts'
import { defaultDataDir } from '../config/options.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { serverFilePath } from '../server/state-file.ts'
import { VERSION } from '../lib/version.ts'
import { EXIT, describeError, fileErrorRemediation } from './errors.ts'
import { applyConfigFile } from './config-file.ts'
import { demoCommand } from './commands/demo.ts'
import { doctorCommand } from './commands/doctor.ts'
import { healthCommand } from './commands/health.ts'
import { installCommand, uninstallCommand } from './commands/install.ts'
import { joinCommand } from './commands/join.ts'
import { applyK0sDefaults } from './k0s.ts'
import { leaveCommand } from './commands/leave.ts'
import { memberCommand } from './commands/member.ts'
import { pauseCommands } from './commands/pause.ts'
import { serveCommand } from './commands/serve.ts'
import { statusCommand } from './commands/status.ts'
import { tokenCommand } from './commands/token.ts'

/** Their --data-dir is a member's, not the server's. They drop privileges themselves. */
const MEMBER_COMMANDS = ['join', 'leave']

async function main (): Promise<number> {
  // `LOCKKEEPER_X: ${X:-}` in a compose file means "not set".
  for (const [name, value] of Object.entries(process.env)) {
    if (name.startsWith('LOCKKEEPER_') && value === '') Reflect.deleteProperty(process.env, name)
  }

  let dataDir = defaultDataDir(process.env)
  const program = new Command('lockkeeper')
    .description('Lets controllers into an etcd cluster one at a time.')
    .version(VERSION)
    .configureHelp({ showGlobalOptions: true })
    .hook('preAction', async (_program, command) => {
      await applyConfigFile(program, command)
      await applyK0sDefaults(command)
      const given = command.opts<{ dataDir?: string }>().dataDir
      dataDir = given ?? dataDir
      if (given !== undefined && !MEMBER_COMMANDS.includes(command.name())) dropPrivilegesFor(serverFilePath(given))
    })
  const commands = [
    serveCommand(),
    joinCommand(),
    leaveCommand(),
    installCommand(),
    uninstallCommand(),
    statusCommand(),
    healthCommand(),
    doctorCommand(),
    memberCommand(),
    tokenCommand(),
    ...pauseCommands(),
    demoCommand()
  ]
  for (const command of commands) program.addCommand(command)
  for (const command of withChildren(program)) command.exitOverride()
  try {
    await program.parseAsync()
    return EXIT.done
  } catch (error) {
    // commander has printed the message already. --help and --version end here too, with 0.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.done : EXIT.usage
    const { text, exitCode } = describeError(error)
    process.stderr.write(`lockkeeper: ${sanitizeLines(text + fileErrorRemediation(text, dataDir))}\n`)
    return exitCode
  }
}

function withChildren (command: Command): Command[] {
  return [command, ...command.commands.flatMap(withChildren)]
}

// Deprecations in dependencies are for those who build this program, not for those who run it.
process.noDeprecation = true
// Keeps running when the reader of a pipe has gone (`| head`).
for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined)
void main().then(exitCode => {
  // Without exit(), a connection to a hung etcd would keep the process alive until grpc-js gives it up (20 s in 1.14).
  process.stdout.write('', () => process.exit(exitCode))
})
