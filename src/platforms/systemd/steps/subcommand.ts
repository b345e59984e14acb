/** Runs hidden `install` subcommands as the service's user, so that root never runs etcd in its directory. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import type { Readable, Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import { toErrorCode } from '../../../lib/error-codes.ts'
import { ERROR_PREFIX, EXIT, LockkeeperError, RefusedError } from '../../../lib/errors.ts'
import { jsonParser, STRING, STRINGS } from '../../../lib/json.ts'
import { etcdEnvironment } from '../../../member/etcd/spawn.ts'
import { MemberDir } from '../../../member/state/directory.ts'
import { SERVICE_USER } from '../units.ts'
import { requireUser } from './user.ts'

/** The descriptor on which a subcommand receives {@link Subcommand.file}. */
export const INHERITED_FD = 3

const parseEventLine = jsonParser({
  type: 'object', properties: { code: STRING, message: STRING }, required: ['message']
})

const parseFailureLine = jsonParser({
  type: 'object',
  properties: { code: STRING, summary: STRING, evidence: STRINGS, hint: STRING, runbook: STRING },
  required: ['code', 'summary']
})

/** Apart from the member directory, it must consist of plain data. */
interface SubcommandInput {
  readonly memberDir: MemberDir
}

interface Subcommand {
  /** The command that runs Lockkeeper. */
  readonly program: readonly string[]
  readonly args: readonly string[]
  /** Sent as JSON on stdin, because it holds CA keys, which must not appear on a command line. */
  readonly input: SubcommandInput
  /** The descriptor of a file that the service's user could not open itself. */
  readonly file?: number | undefined
}

/**
 * Runs a subcommand, and relays its events. It is unprivileged, so they count only as progress or as warnings.
 * @throws LockkeeperError with the subcommand's error message
 */
export async function runAsServiceUser (
  { program: [command = '', ...programArgs], args, input, file }: Subcommand, { signal, onEvent }: PlanContext
): Promise<void> {
  const { uid, gid } = await requireUser(SERVICE_USER)
  const child = spawn(command, [...programArgs, 'install', ...args], {
    uid, gid, cwd: '/', env: etcdEnvironment(), detached: true, stdio: ['pipe', 'pipe', 'pipe', file ?? 'ignore']
  })
  const [stdin, stdout, stderr] = child.stdio as unknown as [Writable, Readable, Readable]
  const terminate = (): void => { child.kill() }
  signal.addEventListener('abort', terminate)
  // stdin stays open, so that the child detects if this process is killed. If the child exits early, it reports why.
  stdin.on('error', () => undefined).write(`${JSON.stringify(input)}\n`)
  let failure: ReturnType<typeof parseFailureLine>
  createInterface(stdout).on('line', line => {
    failure ??= parseFailureLine(line)
    if (failure !== undefined) return
    const { code, message } = parseEventLine(line) ?? { message: line }
    onEvent(code === undefined ? { kind: 'progress', message } : { kind: 'warning', code, message })
  })
  const [output] = await Promise.all([text(stderr), once(child, 'close')])
    .finally(() => { signal.removeEventListener('abort', terminate) })
  signal.throwIfAborted()
  if (child.exitCode === 0) return
  const ErrorClass = child.exitCode === EXIT.refused ? RefusedError : LockkeeperError
  if (failure !== undefined) throw new ErrorClass(failure, { code: toErrorCode(failure.code, 'Failed') })
  throw new LockkeeperError(output.replace(ERROR_PREFIX, '').trim() || `killed by ${child.signalCode ?? 'a signal'}`)
}

/** Runs the work of a subcommand on its input. The signal aborts on SIGTERM, or when the installer has exited. */
export async function runSubcommand (
  work: (input: SubcommandInput, context: PlanContext) => Promise<unknown>
): Promise<void> {
  const interrupted = new AbortController()
  const abort = (): void => { interrupted.abort() }
  process.on('SIGTERM', abort)
  const lines = createInterface(process.stdin).on('close', abort)
  const [line] = await once(lines, 'line', { signal: interrupted.signal }) as [string]
  const input = JSON.parse(line) as { readonly memberDir: { readonly path: string } }
  const send = (event: object): void => { process.stdout.write(`${JSON.stringify(event)}\n`) }
  try {
    const memberDir = new MemberDir(input.memberDir.path)
    await work({ ...input, memberDir }, { signal: interrupted.signal, onEvent: send })
  } catch (error) {
    if (error instanceof LockkeeperError) send({ code: error.code, ...error.parts })
    throw error
  }
}
