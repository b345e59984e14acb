/** Asks the server for a membership until there is one, a refusal, or no time left. */
import { setTimeout as pause } from 'node:timers/promises'
import { memberIdFromHex } from '../admission/rules/types.ts'
import type { ClusterCa } from '../pki/ca-files.ts'
import type { JoinToken } from '../tokens/join-token.ts'
import { NoAnswer, postJoin } from '../api/client.ts'
import type { Reply } from '../api/client.ts'

export interface JoinAsk {
  readonly node: string
  readonly peerAddress: string
  /** The member that this node was before it lost its data, hexadecimal. */
  readonly dataLost?: string | undefined
  /** Chosen by the joiner, to prove later that the membership is its own. */
  readonly memberSecret?: string | undefined
  /** What it answers at its peer URL, for the server to see that it can be reached. */
  readonly challenge?: string | undefined
}

/** The server's answer to a join. IDs are hexadecimal. */
export interface MembershipGrant {
  readonly memberId: string
  readonly clusterId: string
  /** One `name=url` for each member. */
  readonly initialCluster: readonly string[]
  /** etcd's CA as PEM, with its key where the token says so; undefined when the server has none. */
  readonly ca: { readonly cert: string, readonly key: string | undefined } | undefined
  /** Of the servers' certificates too; undefined unless the token says so. */
  readonly clusterCa: ClusterCa | undefined
}

/** Why it is not the joiner's turn yet. */
export interface Waiting {
  /** In the server's own words. */
  readonly detail: string
  /** Place in the line; 0 is next. */
  readonly position: number | undefined
  /** The server's estimate in milliseconds; undefined when the wait is not a matter of time. */
  readonly estimatedWaitMs: number | undefined
}

/** The server refuses this request: asking again does not help. */
export class JoinRefusedError extends Error {}
/** Not let in for any other reason, such as a timeout or the wrong server. */
export class JoinError extends Error {}

/** Balancers cut silent connections after 30 to 60 s by default. */
const HOLD_S = 25
/** Reasons that pass by themselves. With any other, somebody has to act first. */
const PASSING: ReadonlySet<unknown> = new Set(['JoinInProgress', 'Queued', 'Stabilizing'])
/** Used when the server does not say when to come back. */
const FIRST_PAUSE_MS = 1_000
const LONGEST_PAUSE_MS = 5_000

export interface AskOptions {
  /** When to give up, by `performance.now()`. */
  readonly untilMs: number
  readonly signal: AbortSignal
  readonly onWaiting: (waiting: Waiting) => void
  /**
   * Called with the server's answer to a dry run, until it finds nothing. Only then the server is asked in earnest.
   * @returns why this host cannot take part yet
   */
  readonly whyUnfit: (trial: Reply) => Promise<string | undefined>
}

/** @throws Refused, NotLetIn */
export async function askUntilLetIn (token: JoinToken, ask: JoinAsk, options: AskOptions): Promise<MembershipGrant> {
  const { untilMs, signal, onWaiting, whyUnfit } = options
  const body = { ...ask, waiting: true }
  let isTrial = true
  // The first request is not held, so that the place in the line can be shown at once.
  let waitS = 0
  for (let failures = 0; ;) {
    const sentAtMs = performance.now()
    const reply = await postJoin(token, body, { waitS, dryRun: isTrial, signal }).catch((error: unknown) => {
      if (error instanceof NoAnswer && !error.isHopeless && !signal.aborted) return error
      throw new JoinError(error instanceof Error ? error.message : String(error))
    })
    const answer = reply instanceof NoAnswer ? undefined : reply
    if (answer !== undefined) refuseFinally(answer)
    const isVerdict = isTrial && answer?.json?.['verdict'] !== undefined
    const flaw = isVerdict ? await whyUnfit(answer) : undefined
    if (isVerdict && flaw === undefined) {
      isTrial = false
      continue
    }
    const admission = !isTrial && answer?.status === 200 ? readAdmission(answer, ask) : undefined
    if (admission !== undefined) return admission

    const retryAfterMs = answer?.retryAfterMs
    failures = retryAfterMs === undefined ? failures + 1 : 0
    const backoffMs = Math.min(LONGEST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** (failures - 1))
    // A request that the server held for all of `waitS` has waited already.
    const wasHeld = !isTrial && answer?.status === 503 && performance.now() - sentAtMs >= waitS * 1_000
    const pauseMs = wasHeld && retryAfterMs !== undefined ? 0 : jitter(retryAfterMs ?? backoffMs)
    const waiting = readWaiting(reply, flaw)
    if (performance.now() + pauseMs >= untilMs) {
      throw new JoinError(`not let in within --timeout: ${waiting.detail}`)
    }
    onWaiting(waiting)
    await pause(pauseMs, undefined, { signal })
    waitS = isTrial ? 0 : Math.min(HOLD_S, Math.ceil(Math.max(0, untilMs - performance.now()) / 1_000))
  }
}

/** Spreads out joiners that were all told the same time. */
function jitter (ms: number): number {
  return ms * (1 + Math.random() / 4)
}

/** @throws Refused, NotLetIn when asking again does not help */
export function refuseFinally (reply: Reply): void {
  const { status } = reply
  if (status >= 300 && status < 400) {
    throw new JoinError('the server redirects, but a token is never sent elsewhere: ' +
      'create one with the right --external-url')
  }
  if (status >= 400 && status < 500 && ![408, 425, 429].includes(status)) throw new JoinRefusedError(wordsOf(reply))
}

/** Safe to show on a terminal: one line, without control characters. */
export function wordsOf ({ status, json, text }: Reply): string {
  const said = json === undefined ? text : json['detail'] ?? json['title']
  const words = typeof said === 'string' ? said.replace(/[\p{Cc}\p{Cs}\s]+/gu, ' ').trim().slice(0, 500) : ''
  const reason = typeof json?.['reason'] === 'string' ? `${json['reason']}: ` : `the server answered ${status}: `
  return `${reason}${words === '' ? 'no details' : words}`
}

/** @param flaw what this host itself has found */
function readWaiting (reply: Reply | NoAnswer, flaw: string | undefined): Waiting {
  const { json, retryAfterMs }: Partial<Reply> = reply instanceof NoAnswer ? {} : reply
  const position = (json?.['line'] as { position?: unknown } | undefined)?.position
  return {
    detail: flaw ?? (reply instanceof NoAnswer ? reply.message : wordsOf(reply)),
    position: typeof position === 'number' ? position : undefined,
    estimatedWaitMs: PASSING.has(json?.['reason']) ? retryAfterMs : undefined
  }
}

/** Later it is part of commands and paths. */
function isId (value: unknown): value is string {
  return typeof value === 'string' && memberIdFromHex(value) !== undefined
}

/** @returns undefined when this does not answer the request, such as a proxy's page */
function readAdmission ({ json }: Reply, { node, peerAddress }: JoinAsk): MembershipGrant | undefined {
  const { memberId, clusterId, initialCluster, ca, clusterCa } = json ?? {}
  if (!isId(memberId) || !isId(clusterId)) return undefined
  if (!Array.isArray(initialCluster) || !initialCluster.includes(`${node}=${peerAddress}`)) return undefined
  const { cert, key } = decodedFiles(ca)
  return {
    memberId,
    clusterId,
    initialCluster: initialCluster.map(String),
    ca: cert === undefined ? undefined : { cert, key },
    clusterCa: readClusterCa(decodedFiles(clusterCa))
  }
}

function readClusterCa ({ cert, key, saKey, saPub }: Partial<ClusterCa>): ClusterCa | undefined {
  const isWhole = cert !== undefined && key !== undefined && saKey !== undefined && saPub !== undefined
  return isWhole ? { cert, key, saKey, saPub } : undefined
}

/** @param files PEM in base64, by name */
function decodedFiles (files: unknown): Readonly<Partial<Record<string, string>>> {
  return Object.fromEntries(Object.entries(files ?? {}).flatMap(([name, text]) => {
    return typeof text === 'string' ? [[name, Buffer.from(text, 'base64').toString()]] : []
  }))
}
