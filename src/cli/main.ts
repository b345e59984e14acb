#!/usr/bin/env node
/** The entry point of the `lockkeeper` command. */
import { defaultDataDir } from '../config/options.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { redactStream } from '../lib/redact.ts'
import { serverFilePath } from '../server/server-file.ts'
import { applyConfigFile } from './config-file.ts'
import { fileErrorRemediation } from './errors.ts'
import { applyK0sDefaults, waitForK0sFiles } from './k0s.ts'
import { loadProgram } from './program.ts'
import { runProgram } from './run.ts'
import { dropPrivilegesForNode } from './state-owner.ts'

/** These commands drop privileges themselves, because they select a member directory or first need root. */
const SELF_MANAGED_COMMANDS = ['join', 'leave', 'sync', 'unfence', 'issue', 'renew-ca', 'backup', 'fence', 'doctor']
/** These commands create the state in --data-dir, instead of looking for existing state. */
const NODE_COMMANDS = ['init', 'run', 'serve']
/** These commands report errors and progress on stdout. Others print data there, such as a new token. */
const REPORTING_COMMANDS = ['join', 'install', 'uninstall', 'restore', 'doctor']
/** Any other command would use the credentials and addresses on a pod's volume, even if it is a copy. */
const COMMANDS_FOR_ANY_VOLUME = ['run', 'restore', 'doctor']

async function main (): Promise<void> {
  // Treat empty variables as unset, so that `LOCKKEEPER_X: ${X:-}` works in a Compose file.
  for (const [name, value] of Object.entries(process.env)) {
    if (name.startsWith('LOCKKEEPER_') && value === '') Reflect.deleteProperty(process.env, name)
  }

  const { currentPod } = await import('./current-pod.ts')
  let dataDir = defaultDataDir(process.env)
  const program = await loadProgram(process.argv.slice(2))
  program
    .hook('preSubcommand', (_program, command) => {
      if (REPORTING_COMMANDS.includes(command.name())) redactStream(process.stdout)
    })
    .hook('preAction', async (_program, command) => {
      if (currentPod !== undefined && !COMMANDS_FOR_ANY_VOLUME.includes(command.name())) {
        await (await import('../platforms/kubernetes/other-data.ts')).requireOwnVolume(currentPod)
      }
      // These resolve the options of the node themselves. To install services, they need root throughout.
      if (command.parent?.name() === 'install' || command.name() === 'restore') return
      await applyConfigFile(command, loadProgram)
      await waitForK0sFiles(command)
      await applyK0sDefaults(command)
      const flags = command.opts<{ dataDir?: string }>()
      if (flags.dataDir === undefined) return
      dataDir = flags.dataDir
      if (SELF_MANAGED_COMMANDS.includes(command.name())) return
      if (NODE_COMMANDS.includes(command.name())) {
        dropPrivilegesFor(serverFilePath(dataDir))
        return
      }
      flags.dataDir = dataDir = dropPrivilegesForNode(dataDir)
    })
  await runProgram(program, error => fileErrorRemediation(error, dataDir))
}

// Operators cannot act on deprecation warnings from our dependencies.
process.noDeprecation = true
redactStream(process.stderr)
void main()
