import type { JoinEventListener } from '../../events.ts'
import { createChildProcessRunner } from './child-process.ts'
import type { Runner } from './runner.ts'
import { createSystemdRunner } from './systemd.ts'

export interface RunnerOptions {
  /** If set, etcd's configuration is written to this file as ETCD_* variables, and a service manager starts etcd. */
  readonly etcdEnvFile?: string | undefined
  /** Receives each log line of the etcd child process. */
  readonly onEtcdLine?: (line: string) => void
  readonly onEvent: JoinEventListener
}

/** Returns the systemd runner if an environment file is configured, and the child process runner otherwise. */
export function selectRunner ({ etcdEnvFile, onEtcdLine, onEvent }: RunnerOptions, dataDir: string): Runner {
  return etcdEnvFile === undefined
    ? createChildProcessRunner(dataDir, onEvent, onEtcdLine)
    : createSystemdRunner(dataDir, onEvent, etcdEnvFile)
}
