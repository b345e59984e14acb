/** Builds and runs the Go program in workload/: the etcd client, and the linearizability checker. Requires Go. */
import { execFileSync, spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { cacheRoot } from '../../../src/member/etcd/binary.ts'
import type { Operation } from './history.ts'

export const WORKLOAD = join(cacheRoot(), 'soak-workload')

export interface ClientOptions {
  readonly name: string
  /** HOST:PORT */
  readonly endpoint: string
  /** Holds ca.crt, client.crt and client.key. Empty for an etcd without TLS. */
  readonly certDir: string
  /** The command that runs {@link WORKLOAD} where it can reach the endpoint. */
  readonly command: readonly string[]
}

/** Builds the program. Go does nothing if it is up to date. */
export function buildWorkload (): void {
  const options = { cwd: join(import.meta.dirname, 'workload'), env: { ...process.env, CGO_ENABLED: '0' } }
  execFileSync('go', ['build', '-buildvcs=false', `-o=${WORKLOAD}`], options)
}

/** Starts a client that appends its calls to `operations`, and returns a function that stops it. */
export function startClient (
  { name, endpoint, certDir, command: [program = '', ...args] }: ClientOptions, operations: Operation[]
): () => void {
  const child = spawn(program, [...args, 'run', endpoint, certDir, name], { stdio: ['pipe', 'pipe', 'inherit'] })
  createInterface(child.stdout).on('line', line => operations.push(JSON.parse(line) as Operation))
  return () => child.stdin.end()
}

/** Checks the history with Porcupine, and describes each register that is not linearizable. */
export function checkLinearizability (operations: readonly Operation[]): string[] {
  const input = operations.map(operation => JSON.stringify(operation)).join('\n')
  return execFileSync(WORKLOAD, ['check'], { input, encoding: 'utf8' }).split('\n').filter(line => line !== '')
}

/** Returns a copy of the history in which one read sees an overwritten value, as it would after a lost write. */
export function falsifyRead (operations: readonly Operation[]): Operation[] {
  const succeeded = operations.filter(({ clusterId }) => clusterId !== undefined)
  const findPutBefore = ({ clusterId, key, startMs }: Operation): Operation | undefined =>
    succeeded.findLast(op => op.kind === 'put' && op.clusterId === clusterId && op.key === key && op.endMs < startMs)
  for (const read of succeeded.filter(({ kind }) => kind === 'get').reverse()) {
    const lost = findPutBefore(read)
    const overwritten = lost && findPutBefore(lost)
    if (overwritten !== undefined) return operations.map(op => op === read ? { ...op, value: overwritten.value } : op)
  }
  throw new Error('the history has no read that follows two writes')
}
