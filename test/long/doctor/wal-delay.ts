/** Shell commands that delay each sync of a running etcd's WAL, but not of its database. They require strace. */

/** Outlasts any test. */
export const HANG_MS = 600_000

/** Returns a command that delays the syncs until it gets SIGKILL. On other signals, strace can hang as it detaches. */
export function delayWalCommand (pid: number, delayMs: number): string {
  return `strace -f -o /dev/null -P "$(readlink /proc/${pid}/fd/* | grep '[.]wal$')" -e trace=fdatasync ` +
    `-e inject=fdatasync:delay_enter=${delayMs}ms -p ${pid}`
}

/** Returns a command that succeeds once every thread is traced. */
export function isTracedCommand (pid: number): string {
  return `! grep -q '^TracerPid:.0' /proc/${pid}/task/*/status`
}
