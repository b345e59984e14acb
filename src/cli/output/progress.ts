/** Prints a joiner's steps, one a line, or as JSON. A terminal also shows how long the current step has taken. */
import { createLogUpdate } from 'log-update'
import { formatOutput } from '../../lib/sanitize.ts'
import type { Waiting } from '../../member/request.ts'
import type { JoinEvent } from '../../member/events.ts'

export interface Progress {
  readonly tell: (event: JoinEvent) => void
  /** Must be called, to restore the terminal. */
  readonly end: () => void
}

export function showProgress (stream: NodeJS.WriteStream, isJson: boolean): Progress {
  // A terminal without a size (`script` in a pipe) cannot rewrite a line.
  if (!isJson && stream.isTTY && stream.columns > 0) return showLive(stream)
  let last = ''
  return {
    tell (event) {
      const line = formatOutput(event, isJson, wordsFor, 0)
      if (line !== last) stream.write(`${line}\n`)
      last = line
    },
    end: () => undefined
  }
}

/** Rewrites the line of the current step every second, with the time that it has taken. */
function showLive (stream: NodeJS.WriteStream): Progress {
  const update = createLogUpdate(stream, { showCursor: true })
  let current: { readonly kind: JoinEvent['kind'], readonly words: string, readonly sinceMs: number } | undefined
  const draw = (): void => {
    if (current === undefined) return
    const seconds = Math.floor((performance.now() - current.sinceMs) / 1_000)
    update(seconds === 0 ? current.words : `${current.words} [${seconds} s]`)
  }
  const ticking = setInterval(draw, 1_000).unref()
  const settle = (): void => {
    if (current !== undefined) update(current.words)
    update.done()
    current = undefined
  }
  return {
    tell (event) {
      // While it waits, the text may change, but the time goes on.
      const waitingSinceMs = current?.kind === 'waiting' && event.kind === 'waiting' ? current.sinceMs : undefined
      if (waitingSinceMs === undefined) settle()
      current = { kind: event.kind, words: formatOutput(event, false, wordsFor), sinceMs: waitingSinceMs ?? performance.now() }
      draw()
      if (isLasting(event)) settle()
    },
    end () {
      clearInterval(ticking)
      settle()
    }
  }
}

/** Nothing is under way after these steps, so no time is counted. */
function isLasting ({ kind }: JoinEvent): boolean {
  return ['checked', 'voter', 'left', 'prepared', 'given-back', 'warning'].includes(kind)
}

function wordsFor (event: JoinEvent): string {
  switch (event.kind) {
    case 'asking': {
      const loss = event.dataLost === undefined ? '' : `the data of member ${event.dataLost} is lost; `
      return `${loss}asking ${event.server} to let ${event.node} in, with peer URL ${event.peerUrl}`
    }
    case 'checked':
      return `${event.node} can join at ${event.peerUrl}${
        event.message === undefined ? '' : `, but would have to wait now: ${event.message}`}`
    case 'waiting':
      return `waiting${placeIn(event)}: ${event.detail}`
    case 'taken-over':
      return `found the data of ${event.node}, member ${event.memberId} at ${event.peerUrl}: continuing as that member`
    case 'admitted':
      return `let in as member ${event.memberId}`
    case 'started':
      return `etcd has started (process ${event.pid}, data in ${event.dataDir})`
    case 'new-address':
      return `this host no longer has the address of ${event.node}, ${event.from}: it is at ${event.to} now`
    case 'moved':
      return `clients now reach this member at ${event.to}, no longer at ${event.from}`
    case 'voter':
      return `${event.node} is a voter now, one of ${event.members} members; ` +
        `clients reach it at ${event.clientUrl}. Ctrl-C stops it.`
    case 'warning':
      return `warning: ${event.message}`
    case 'prepared':
      return `etcd can start as ${event.node}, with the settings in ${event.etcdEnvFile}. ` +
        'A new member must start within minutes (the server\'s --start-timeout)'
    case 'set-aside':
      return `renamed the old data to ${event.path}`
    case 'retrying':
      return `trying again: ${event.message}`
    case 'stopping':
      if (event.voters !== 2) return 'stopping etcd'
      return 'stopping etcd. Of two voters the other one has no quorum alone: start this one again soon. ' +
        'To take a member out for good, run `lockkeeper leave` while it runs'
    case 'left':
      return `${event.node} is no longer a member: it left or was removed`
    case 'given-back':
      return `gave back the membership ${event.memberId}`
    case 'left-behind':
      return `could not give back the membership ${event.memberId}. Unless it is a voter, others must wait ` +
        'until it starts again, or until the server removes it (--start-timeout)'
  }
}

function placeIn ({ position, estimatedWaitMs: expectedInMs }: Waiting): string {
  if (position === undefined) return ''
  const estimate = expectedInMs === undefined ? '' : `, about ${Math.max(1, Math.round(expectedInMs / 1_000))} s`
  return ` (place ${position + 1} in the line${estimate})`
}
