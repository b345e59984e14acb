import { isatty } from 'node:tty'

/** Read at once, because a terminal that has hung up no longer counts as one. `nohup` redirects all three streams. */
const startedOnTerminal = [0, 1, 2].some(fd => isatty(fd))

/** Ignores SIGHUP unless the process started on a terminal. Node resets the signal, which would undo `nohup`. */
export function ignoreHangupWithoutTerminal (): void {
  if (!startedOnTerminal) process.on('SIGHUP', () => undefined)
}

/**
 * Calls `listener` instead of exiting when the process is asked to stop: by Ctrl-C, by a service manager, or because
 * the terminal on which it started has closed.
 * @param options with `once`, a repeated signal ends the process as usual, unless another listener remains
 */
export function onInterrupt (listener: (signal: NodeJS.Signals) => void, { once = false } = {}): void {
  const signals: NodeJS.Signals[] = ['SIGINT', 'SIGTERM']
  if (startedOnTerminal) signals.push('SIGHUP')
  for (const signal of signals) {
    if (once) process.once(signal, listener)
    else process.on(signal, listener)
  }
}
