/** Runs another tool's cluster on simulated hosts, and joins a member to it. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Test } from 'tap'
import type { Finding } from '../../../src/api/status/findings.ts'
import { parseFlags } from '../../../src/etcd/flags.ts'
import { formatEnvFile } from '../../../src/member/state/env-file.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { createHosts } from '../../support/hosts.ts'
import type { Host } from '../../support/hosts.ts'
import { temporaryDirectory } from '../../support/server.ts'
import type { Command, Joiner } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { findRemedy, listEtcdFlags, listServerFlags, populate, ROOT_LOGIN, writePki } from './their-etcd.ts'
import type { Setup } from './their-etcd.ts'

interface Site {
  readonly first: Host
  readonly second: Host
  readonly newcomer: Host
  readonly outsider: Host
  readonly pkiDir: string
}

interface ClusterOptions {
  readonly binary?: string
  /** Additional etcd flags. */
  readonly flags?: readonly string[]
  /** Passes all flags in the environment, where etcd does not expose them. */
  readonly isHidden?: boolean | undefined
  /** Writes no key. */
  readonly isEmpty?: boolean | undefined
}

interface JoinOptions {
  readonly memberDir: string
  readonly token: string
  readonly binary?: string
  /** Additional options of `join`. */
  readonly options?: readonly string[] | undefined
}

/** Creates the hosts and the certificates. */
export async function createSite (t: Test): Promise<Site> {
  const [first, second, newcomer, outsider] = await createHosts(t, 4) as [Host, Host, Host, Host]
  const pkiDir = await temporaryDirectory(t)
  await writePki(pkiDir, [first, second])
  await writeFile(join(pkiDir, 'password'), ROOT_LOGIN.password)
  return { first, second, newcomer, outsider, pkiDir }
}

/** Starts two members and a server, and returns the server's data directory. */
export async function startTheirCluster (
  t: Test, { first, second, pkiDir }: Site, setup: Setup, options: ClusterOptions
): Promise<string> {
  const binary = options.binary ?? await findTestEtcd()
  const oldHosts = [first, second]
  const stop = new AbortController()
  const exits: Array<Promise<unknown>> = []
  for (const host of oldHosts) {
    const flags = [
      ...listEtcdFlags(setup, host, oldHosts, pkiDir),
      ...options.flags ?? [],
      `--data-dir=${await temporaryDirectory(t)}`,
      '--log-outputs=/dev/null'
    ]
    const variables = formatEnvFile(parseFlags(flags)).trim().split('\n')
    const command = options.isHidden === true ? ['env', ...variables, binary] : [binary, ...flags]
    exits.push(host.exec(command, stop.signal).catch(() => undefined))
  }
  t.teardown(async () => {
    stop.abort()
    await Promise.all(exits)
  })
  if (options.isEmpty !== true) await until('it takes writes', async () => populate(first.exec, setup, pkiDir))

  const serverDir = await temporaryDirectory(t)
  const flags = [`--data-dir=${serverDir}`, `--listen=${first.address}:9443`, ...listServerFlags(setup, pkiDir)]
  const server = stopAtTeardown(t, first.start(['serve', ...flags]))
  await server.waitForLog({ event: 'ready' })
  return serverDir
}

/** The hosts outlive each test, and so would their commands. */
export function stopAtTeardown<T extends Command> (t: Test, command: T): T {
  t.teardown(async () => command.stop())
  return command
}

/** Joins with the defaults, or else with the flags that the refusal prints. One remedy must be enough. */
export async function joinFollowingRemedies (
  t: Test, host: Host, { memberDir, token, binary, options = [] }: JoinOptions
): Promise<{ readonly joiner: Joiner, readonly flags: readonly string[] }> {
  const env = { LOCKKEEPER_TOKEN: token, LOCKKEEPER_ETCD_BINARY: binary ?? await findTestEtcd() }
  const start = (flags: readonly string[]): Joiner =>
    stopAtTeardown(t, host.startJoiner([`--data-dir=${memberDir}`, ...options, '--', ...flags], env))

  const withDefaults = start([])
  const hasJoined = await withDefaults.waitForEvent('voter').then(() => true, () => false)
  if (hasJoined) return { joiner: withDefaults, flags: [] }
  const flags = findRemedy(withDefaults.events('error')[0]?.message ?? '')
  if (flags === undefined) throw new Error(`cannot join:\n${withDefaults.output()}`)
  t.same(withDefaults.events('admitted'), [], 'the refusal precedes the admission')

  const joiner = start(flags)
  await joiner.waitForEvent('voter')
  return { joiner, flags }
}

/** Which of curl's exit codes a failed handshake has depends on timing, so they are not told apart. */
export async function describeOutcome (request: Promise<unknown>): Promise<string> {
  const CANNOT_CONNECT = 7
  return request.then(() => 'served', (error: unknown) => {
    return (error as { code?: unknown }).code === CANNOT_CONNECT ? 'not listening' : 'refused'
  })
}

/** Runs `doctor`, and returns its findings about differences between the members. */
export async function readAccessFindings (host: Host, dataDir: string): Promise<Finding[]> {
  const output = await host.mustRun('doctor', '--json', `--data-dir=${dataDir}`)
  const { findings } = JSON.parse(output) as { findings: Finding[] }
  return findings.filter(({ code }) => code === 'ClientTermsDiffer' || code === 'AccessFlagsDiffer')
}
