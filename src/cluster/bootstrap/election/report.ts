/** The file through which a waiting host shows its election to `lockkeeper status`. No rule reads it. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import * as durable from '../../../lib/durable.ts'
import { jsonParser, STRING, STRINGS } from '../../../lib/json.ts'
import type { FromSchema } from '../../../lib/json.ts'
import type { Message } from '../../../lib/message.ts'
import { withOwnerOf } from '../../../lib/privileges.ts'
import { readJsonFile, writeStateFile } from '../../../lib/state-file.ts'
import { createServerDir } from './ballot-file.ts'
import type { PollHistory } from './history.ts'
import { formatTime } from './messages.ts'
import { listHosts } from './rules.ts'
import type { Ballot, ElectionFacts, WaitReason } from './rules.ts'

/** A waiting host rewrites its report this often, even if nothing has changed. */
export const REPORT_INTERVAL_MS = 10_000
const THIS_HOST = '(this host)'

const ELECTION_REPORT = {
  type: 'object',
  properties: {
    polledAt: { type: 'string', format: 'date-time' },
    /** Absent if --pki-dir has none. */
    deadline: STRING,
    expect: { type: 'integer' },
    reason: STRING,
    /** This host comes first, and has no address. `promise` is the name of a host, or else the ID of its disk. */
    hosts: {
      type: 'array',
      items: {
        type: 'object',
        properties: { node: STRING, address: STRING, diskId: STRING, role: STRING, promise: STRING },
        required: ['node', 'diskId', 'role']
      }
    },
    message: {
      type: 'object',
      properties: { summary: STRING, evidence: STRINGS, hint: STRING, runbook: STRING },
      required: ['summary']
    }
  },
  required: ['polledAt', 'expect', 'reason', 'hosts', 'message']
} as const

export type ElectionReport = FromSchema<typeof ELECTION_REPORT>

const parseReport: (text: string) => ElectionReport | undefined = jsonParser(ELECTION_REPORT)

function reportPath (serverDir: string): string {
  return join(serverDir, 'election-status.json')
}

/** Describes a wait, and the hosts that take part. */
export function buildReport (
  reason: WaitReason, message: Message, facts: ElectionFacts, { knownHosts }: PollHistory
): ElectionReport {
  const { ballot, sightings, expect, window, nowMs } = facts
  const names = new Map(knownHosts.map(({ statement }) => [statement.diskId, statement.node]))
  names.set(ballot.diskId, THIS_HOST)
  const describe = ({ diskId, role, promise }: Ballot): Omit<ElectionReport['hosts'][number], 'node'> =>
    ({ diskId, role, promise: promise === undefined ? undefined : names.get(promise) ?? promise })
  const others = listHosts(sightings)
    .map(({ url, statement }) => ({ node: statement.node, address: new URL(url).host, ...describe(statement) }))
  return {
    polledAt: formatTime(nowMs),
    deadline: window.closesAtMs > window.opensAtMs && Number.isFinite(window.closesAtMs)
      ? formatTime(window.closesAtMs)
      : undefined,
    expect,
    reason,
    hosts: [{ node: THIS_HOST, ...describe(ballot) }, ...others],
    message
  }
}

/** Stores the report of the node in `serverDir`. */
export async function writeReport (serverDir: string, report: ElectionReport): Promise<void> {
  const path = reportPath(serverDir)
  await createServerDir(serverDir)
  await withOwnerOf(path, async () => writeStateFile(path, report))
}

/** Deletes the report of the node in `serverDir`, if it has one. */
export async function removeReport (serverDir: string): Promise<void> {
  const path = reportPath(serverDir)
  if (existsSync(path)) await withOwnerOf(path, async () => durable.remove(path))
}

/** Reads the report of the node in `serverDir`. Returns undefined if it has none, or its election has ended. */
export async function readReport (serverDir: string): Promise<ElectionReport | undefined> {
  const path = reportPath(serverDir)
  return existsSync(path) ? withOwnerOf(path, async () => readJsonFile(path, parseReport)) : undefined
}
