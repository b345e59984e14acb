#!/usr/bin/env node
/** The entry point of the `lockkeeper` command. */
import type { Command } from 'commander'
import { defaultDataDir } from '../config/options.ts'
import type { ClusterFlags } from '../config/options.ts'
import { EXIT } from '../lib/errors.ts'
import { redactStream } from '../lib/redact.ts'
import { ignoreHangupWithoutTerminal } from '../lib/signals.ts'
import { ActionCommand } from './command.ts'
import { applyConfigFile, applySharedDryRun } from './config-file.ts'
import { fileErrorRemediation } from './errors.ts'
import { applyK0sDefaults, waitForK0sFiles } from './k0s.ts'
import { loadProgram } from './program.ts'
import { runProgram } from './run.ts'
import { addDryRunRefusal, applySwitchVariables } from './switches.ts'

async function main (): Promise<void> {
  // Treat empty variables as unset, so that `LOCKKEEPER_X: ${X:-}` works in a Compose file.
  for (const [name, value] of Object.entries(process.env)) {
    if (name.startsWith('LOCKKEEPER_') && value === '') Reflect.deleteProperty(process.env, name)
  }

  let selected: Command | undefined
  const program = await loadProgram(process.argv.slice(2))
  program.hook('preAction', async (_program, command) => {
    selected = command
    await prepare(command)
  })
  await runProgram(program, error => {
    const dataDir = selected?.opts<{ dataDir?: string }>().dataDir ?? defaultDataDir(process.env)
    return fileErrorRemediation(error, dataDir)
  })
}

/** Applies a command's traits. Root is dropped last, because only root may be able to read the configuration. */
async function prepare (command: Command): Promise<void> {
  if (!(command instanceof ActionCommand)) throw new TypeError(`command ${command.name()} declares no traits`)
  const { redactsStdout, checksVolume, resolvesOptions, dropPrivileges } = command.traits
  if (redactsStdout) redactStream(process.stdout)
  if (!checksVolume) {
    const { environment } = await import('./environment.ts')
    await environment.requireOwnData()
  }
  const requireRealRun = addDryRunRefusal(command)
  applySwitchVariables(command, process.env)
  await applySharedDryRun(command, process.env)
  if (!resolvesOptions) {
    await applyConfigFile(command, loadProgram)
    await waitForK0sFiles(command)
    await applyK0sDefaults(command)
  }
  requireRealRun()
  const flags = command.opts<ClusterFlags>()
  if (dropPrivileges === 'for-target') {
    const { resolveTarget } = await import('./target.ts')
    command.setOptionValue('target', await resolveTarget(flags))
  } else if (typeof dropPrivileges === 'function') {
    dropPrivileges(flags)
  }
}

// Only a command that reaches its end exits with another status.
process.exitCode = EXIT.failed
// Operators cannot act on deprecation warnings from our dependencies.
process.noDeprecation = true
// Our own connections override this, but not those that a library opens for itself, such as to an OIDC provider.
delete process.env['NODE_TLS_REJECT_UNAUTHORIZED']
redactStream(process.stderr)
ignoreHangupWithoutTerminal()
void main()
