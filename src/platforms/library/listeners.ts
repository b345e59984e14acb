/** Passes the joiner's events to the program's listeners. */
import { errorMessage } from '../../lib/errors.ts'
import type { JoinEvent, JoinEventListener } from '../../member/events.ts'

export type Listener = (value: unknown) => void

/** The default of `onWarning`. */
export function emitWarning (message: unknown): void {
  process.emitWarning(String(message), 'LockkeeperWarning')
}

/** Returns a listener that neither throws nor rejects, because that would leave etcd without its supervisor. */
export function guardListener (option: string, listener: (value: unknown) => unknown): Listener {
  const call = async (value: unknown): Promise<unknown> => await listener(value)
  let hasFailed = false
  return value => {
    call(value).catch((error: unknown) => {
      if (!hasFailed) emitWarning(`${option} has failed: ${errorMessage(error)}. Further failures are not reported`)
      hasFailed = true
    })
  }
}

/** Returns the listener that reports waits and warnings. */
export function createEventListener (onWait: Listener | undefined, warn: (message: string) => void): JoinEventListener {
  return event => {
    if (event.kind === 'waiting') {
      const { reason, detail, position, estimatedWaitMs } = event
      onWait?.({ reason, detail, position, estimatedWaitMs })
    }
    const warning = describeWarning(event)
    if (warning !== undefined) warn(warning)
  }
}

function describeWarning (event: JoinEvent): string | undefined {
  if (event.kind === 'warning') return event.message
  if (event.kind === 'retrying') return `starting etcd again: ${event.message}`
  if (event.kind === 'data-moved-aside') return `moved etcd's unusable data to ${event.path}`
  if (event.kind === 'client-url-changed') return `the client URL has changed from ${event.from} to ${event.to}`
  if (event.kind === 'peer-url-changed') return `moving ${event.node} from ${event.from} to ${event.to}`
  if (event.kind !== 'rollback-failed') return undefined
  return `member ${event.memberId} was not removed. Unless it is a voter, it blocks other joiners until it starts or ` +
    'is evicted'
}
