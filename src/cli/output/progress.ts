/** Prints join events, one per line, as text or JSON. On a terminal, the current step also shows its elapsed time. */
import type { createLogUpdate } from 'log-update'
import { errorCode, errorMessage, errorParts } from '../../lib/errors.ts'
import { formatOutput, sanitizeLines } from '../../lib/sanitize.ts'
import { formatSnapshotProgress } from '../../member/etcd/snapshot-progress.ts'
import type { JoinErrorEvent, JoinEvent, JoinEventListener, WaitingEvent } from '../../member/events.ts'

type EventKind = JoinEvent['kind']

/** No step is in progress after these events, so they show no timer. */
const UNTIMED_KINDS: readonly EventKind[] = ['preflight-passed', 'voter', 'left', 'prepared', 'rolled-back', 'warning']
/** Consecutive events of these kinds share one line and one timer. */
const UPDATING_KINDS: readonly EventKind[] = ['waiting', 'receiving-snapshot']

interface ProgressPrinter {
  readonly onEvent: JoinEventListener
  /** Stops the timer and restores the terminal. Must always be called. */
  readonly close: () => void
}

/** Creates a printer that updates the current line on a terminal, and otherwise prints each change as a new line. */
export async function createProgressPrinter (stream: NodeJS.WriteStream, isJson: boolean): Promise<ProgressPrinter> {
  // Lines cannot be rewritten on a terminal that reports no size, such as `script` in a pipeline.
  const canRewrite = !isJson && stream.isTTY && stream.columns > 0
  // A service never needs this package. After dropping its privileges, a command may be unable to load it.
  const logUpdate = canRewrite ? await import('log-update').catch(() => undefined) : undefined
  if (logUpdate !== undefined) return createTerminalPrinter(logUpdate.createLogUpdate(stream, { showCursor: true }))
  let previousLine = ''
  return {
    onEvent (event) {
      const line = formatOutput(event, isJson, formatJoinEvent, 0)
      if (line !== previousLine) stream.write(`${line}\n`)
      previousLine = line
    },
    close: () => undefined
  }
}

/** Prints the final line of a command that fails with --json. */
export function printErrorEvent (stream: NodeJS.WriteStream, error: unknown): void {
  const parts = errorParts(error)
  const event: JoinErrorEvent = { kind: 'error', code: errorCode(error), message: errorMessage(error), ...parts }
  stream.write(`${sanitizeLines(JSON.stringify(event))}\n`)
}

function createTerminalPrinter (updateLine: ReturnType<typeof createLogUpdate>): ProgressPrinter {
  let step: { readonly kind: EventKind, readonly text: string, readonly startedAtMs: number } | undefined
  const render = (): void => {
    if (step === undefined) return
    const elapsedSeconds = Math.floor((performance.now() - step.startedAtMs) / 1_000)
    updateLine(elapsedSeconds === 0 ? step.text : `${step.text} [${elapsedSeconds} s]`)
  }
  const finishStep = (): void => {
    if (step !== undefined) updateLine(step.text)
    updateLine.done()
    step = undefined
  }
  const timer = setInterval(render, 1_000).unref()
  return {
    onEvent (event) {
      if (step?.kind !== event.kind || !UPDATING_KINDS.includes(event.kind)) finishStep()
      const text = formatOutput(event, false, formatJoinEvent)
      step = { kind: event.kind, text, startedAtMs: step?.startedAtMs ?? performance.now() }
      render()
      if (UNTIMED_KINDS.includes(event.kind)) finishStep()
    },
    close () {
      clearInterval(timer)
      finishStep()
    }
  }
}

const FORMATTERS: { readonly [Kind in EventKind]: (event: Extract<JoinEvent, { kind: Kind }>) => string } = {
  'requesting': ({ server, node, peerUrl, dataLost }) =>
    `requesting membership for ${node} from ${server} with peer URL ${peerUrl}` +
    (dataLost === undefined ? '' : ` (previously member ${dataLost})`),
  'preflight-passed': ({ node, peerUrl, message }) =>
    `${node} can join at ${peerUrl}${message === undefined ? '' : `, but would currently have to wait: ${message}`}`,
  'waiting': event => `waiting${formatQueuePosition(event)}: ${event.detail}`,
  'adopted': ({ node, memberId, peerUrl }) => `adopted the existing data of ${node} (member ${memberId} at ${peerUrl})`,
  'admitted': ({ memberId }) => `admitted as member ${memberId}`,
  'started': ({ pid, dataDir }) => `started etcd (PID ${pid}, data in ${dataDir})`,
  'receiving-snapshot': formatSnapshotProgress,
  'prepared': ({ node, etcdEnvFile, isNewMember }) => `wrote the etcd configuration for ${node} to ${etcdEnvFile}` +
    (isNewMember ? '. A new member must start within a few minutes (the server\'s --start-timeout)' : ''),
  'peer-url-changed': ({ node, from, to }) => `moving ${node} from ${from} to ${to}`,
  'client-url-changed': ({ from, to }) => `client URL changed from ${from} to ${to}`,
  'voter': ({ node, members, clientUrl, isRestart = false }) =>
    `${node} ${isRestart ? 'has restarted as' : 'is now'} a voter in a cluster of ${members} members, ` +
    `serving clients at ${clientUrl}. Press Ctrl-C to stop.`,
  'warning': ({ message }) => `warning: ${message}`,
  'data-moved-aside': ({ path }) => `moved the old data to ${path}`,
  'retrying': ({ message }) => `retrying: ${message}`,
  'leadership-transferred': ({ to }) => `transferred leadership to ${to}`,
  'stopping': ({ voters }) => {
    if (voters !== 2) return 'stopping etcd'
    return 'stopping etcd. This two-voter cluster loses quorum until this member restarts. ' +
      'To remove a member permanently, run `lockkeeper leave` while it is running'
  },
  'left': ({ node }) => `${node} left the cluster or was removed from it`,
  'rolled-back': ({ memberId }) => `rolled back the join and removed member ${memberId}`,
  'rollback-failed': ({ memberId }) => `could not roll back the join. Unless member ${memberId} is already a voter, ` +
    'it blocks other joiners until it restarts or the server evicts it (--start-timeout)'
}

function formatJoinEvent (event: JoinEvent): string {
  const format = FORMATTERS[event.kind] as (event: JoinEvent) => string
  return format(event)
}

function formatQueuePosition ({ position, estimatedWaitMs }: WaitingEvent): string {
  if (position === undefined) return ''
  const estimate = estimatedWaitMs === undefined ? '' : `, about ${Math.max(1, Math.round(estimatedWaitMs / 1_000))} s`
  return ` (queue position ${position + 1}${estimate})`
}
