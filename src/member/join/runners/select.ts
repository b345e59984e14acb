import type { JoinEventListener } from '../../events.ts'
import type { MemberDir } from '../../state/directory.ts'
import { createChildProcessRunner } from './child-process.ts'
import { createEnvFileRunner } from './env-file.ts'
import type { Runner } from './runner.ts'

export interface RunnerOptions {
  /** If set, etcd's configuration is written to this file as ETCD_* variables, and a service manager starts etcd. */
  readonly etcdEnvFile?: string | undefined
  /** Receives each log line of the etcd child process. */
  readonly onEtcdLine?: (line: string) => void
  readonly onEvent: JoinEventListener
}

/** Returns the runner that writes the environment file if one is configured, or else the one that spawns etcd. */
export function selectRunner ({ etcdEnvFile, onEtcdLine, onEvent }: RunnerOptions, memberDir: MemberDir): Runner {
  return etcdEnvFile === undefined
    ? createChildProcessRunner(memberDir, onEvent, onEtcdLine)
    : createEnvFileRunner(memberDir, onEvent, etcdEnvFile)
}
