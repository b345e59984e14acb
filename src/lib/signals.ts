/**
 * Calls `listener` instead of exiting when the process is asked to stop: by Ctrl-C, by a service manager, or because
 * its terminal has closed.
 * @param options with `once`, a repeated signal ends the process as usual, unless another listener remains
 */
export function onInterrupt (listener: (signal: NodeJS.Signals) => void, { once = false } = {}): void {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    if (once) process.once(signal, listener)
    else process.on(signal, listener)
  }
}
