#!/usr/bin/env node
/** The entry point of the `lockkeeper` command. */
import { Command, CommanderError } from 'commander'
import { defaultDataDir } from '../config/options.ts'
import { ERROR_PREFIX, EXIT } from '../lib/errors.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { redactStream } from '../lib/redact.ts'
import { sanitizeLines } from '../lib/sanitize.ts'
import { VERSION } from '../lib/version.ts'
import { serverFilePath } from '../server/server-file.ts'
import { backupCommand } from './commands/backup.ts'
import { certCommand } from './commands/cert.ts'
import { defragCommand } from './commands/defrag.ts'
import { doctorCommand } from './commands/doctor.ts'
import { fenceCommand } from './commands/fence.ts'
import { healthCommand } from './commands/health.ts'
import { installCommand } from './commands/install.ts'
import { joinCommand } from './commands/join.ts'
import { leaveCommand } from './commands/leave.ts'
import { memberCommand } from './commands/member.ts'
import { pauseCommands } from './commands/pause.ts'
import { restoreCommand } from './commands/restore.ts'
import { serveCommand } from './commands/serve.ts'
import { settingsCommand } from './commands/settings.ts'
import { statusCommand } from './commands/status.ts'
import { tokenCommand } from './commands/token.ts'
import { uninstallCommand } from './commands/uninstall.ts'
import { applyConfigFile } from './config-file.ts'
import { describeError, fileErrorRemediation } from './errors.ts'
import { applyK0sDefaults } from './k0s.ts'
import { dropPrivilegesForNode } from './node.ts'

/** These commands drop privileges themselves, because they select a member directory or first need root. */
const SELF_MANAGED_COMMANDS = ['join', 'leave', 'sync', 'unfence', 'issue', 'backup', 'fence', 'doctor']
/** These commands report errors and progress on stdout. Others print data there, such as a new token. */
const REPORTING_COMMANDS = ['join', 'install', 'uninstall', 'restore', 'doctor']

async function main (): Promise<number> {
  // Treat empty variables as unset, so that `LOCKKEEPER_X: ${X:-}` works in a Compose file.
  for (const [name, value] of Object.entries(process.env)) {
    if (name.startsWith('LOCKKEEPER_') && value === '') Reflect.deleteProperty(process.env, name)
  }

  let dataDir = defaultDataDir(process.env)
  const program = new Command('lockkeeper')
    .description('Admits controllers to an etcd cluster one at a time.')
    .version(VERSION)
    .configureHelp({ showGlobalOptions: true })
    .hook('preSubcommand', (_program, command) => {
      if (REPORTING_COMMANDS.includes(command.name())) redactStream(process.stdout)
    })
    .hook('preAction', async (_program, command) => {
      // The installer needs root throughout, and resolves the service's options itself.
      if (command.parent?.name() === 'install' || command.name() === 'restore') return
      await applyConfigFile(program, command)
      await applyK0sDefaults(command)
      const flags = command.opts<{ dataDir?: string }>()
      if (flags.dataDir === undefined) return
      dataDir = flags.dataDir
      if (SELF_MANAGED_COMMANDS.includes(command.name())) return
      if (command.name() === 'serve') {
        dropPrivilegesFor(serverFilePath(dataDir))
        return
      }
      flags.dataDir = dataDir = dropPrivilegesForNode(dataDir)
    })
  const commands = [
    serveCommand(),
    joinCommand(),
    leaveCommand(),
    installCommand(),
    uninstallCommand(),
    restoreCommand(),
    fenceCommand(),
    statusCommand(),
    healthCommand(),
    doctorCommand(),
    memberCommand(),
    tokenCommand(),
    certCommand(),
    backupCommand(),
    settingsCommand(),
    ...pauseCommands(),
    defragCommand()
  ]
  for (const command of commands) program.addCommand(command)
  for (const command of flattenCommands(program)) command.exitOverride()
  try {
    await program.parseAsync()
    return EXIT.success
  } catch (error) {
    // commander has already printed the message. It also throws for --help and --version, with exit code 0.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.success : EXIT.usage
    const { message, exitCode } = describeError(error)
    const remediation = fileErrorRemediation(error, dataDir)
    const output = remediation === undefined ? message : `${message}. ${remediation}`
    process.stderr.write(`${ERROR_PREFIX}${sanitizeLines(output)}\n`)
    return exitCode
  }
}

function flattenCommands (command: Command): Command[] {
  return [command, ...command.commands.flatMap(flattenCommands)]
}

// Operators cannot act on deprecation warnings from our dependencies.
process.noDeprecation = true
// Keep running if the reader closes the pipe, as `| head` does.
for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined)
redactStream(process.stderr)
void main().then(exitCode => {
  // Without exit(), a connection to a hung etcd would keep the process alive until grpc-js times out (20 s in 1.14).
  process.stdout.write('', () => process.exit(exitCode))
})
