import type { RunnerOptions } from '../options.ts'
import { createChildProcessRunner } from './child-process.ts'
import type { Runner } from './runner.ts'
import { createSystemdRunner } from './systemd.ts'

/** Returns the systemd runner if an environment file is configured, and the child process runner otherwise. */
export function selectRunner ({ etcdEnvFile, onEtcdLine, onEvent }: RunnerOptions, dataDir: string): Runner {
  return etcdEnvFile === undefined
    ? createChildProcessRunner(dataDir, onEvent, onEtcdLine)
    : createSystemdRunner(dataDir, onEvent, etcdEnvFile)
}
