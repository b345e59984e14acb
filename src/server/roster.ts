/**
 * Keeps a copy of the roster in `roster.json`. After a long outage, members without CA keys need new certificates
 * before the cluster can regain quorum, and etcd serves no reads at startup until then.
 */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { JoinRecord, Roster } from '../admission/rules/types.ts'
import { parseJoinRecord } from '../admission/state/codec.ts'
import { followViews } from '../admission/view.ts'
import type { ViewCache } from '../admission/view.ts'
import { errorMessage } from '../lib/errors.ts'
import { memberId } from '../lib/etcd.ts'
import type { Member } from '../lib/etcd.ts'
import { BOOLEAN, FLAT_OBJECT, jsonParser, STRING, STRINGS, UINT64 } from '../lib/json.ts'
import type { Logger } from '../lib/logger.ts'
import { readJsonFile, writeStateFile } from '../lib/state-file.ts'

interface RosterFile {
  readonly members: readonly Member[]
  readonly records: readonly JoinRecord[]
}

const parseRosterFile = jsonParser({
  type: 'object',
  properties: {
    members: {
      type: 'array',
      items: {
        type: 'object',
        properties: { id: UINT64, name: STRING, peerUrls: STRINGS, clientUrls: STRINGS, isLearner: BOOLEAN },
        required: ['id', 'name', 'peerUrls', 'clientUrls', 'isLearner']
      }
    },
    records: { type: 'array', items: FLAT_OBJECT }
  },
  required: ['members', 'records']
})

/**
 * Saves the roster whenever it changes.
 * @returns a function that returns the current roster, or the last known one while etcd has no quorum
 */
export async function trackRoster (
  dataDir: string, views: Pick<ViewCache, 'latest' | 'recent' | 'onRefresh'>, logger: Logger
): Promise<() => Promise<Roster | undefined>> {
  const path = join(dataDir, 'roster.json')
  // A missing or unreadable file only means that this server cannot sign until it has seen the cluster.
  let saved = await readRosterFile(path).catch(() => undefined)
  followViews(views, view => {
    const current: RosterFile = {
      members: view.members.map(({ id, name, peerUrls, clientUrls, isLearner }) =>
        ({ id, name, peerUrls, clientUrls, isLearner })),
      records: view.members.flatMap(({ id }) => view.records.get(id) ?? [])
    }
    if (isDeepStrictEqual(current, saved)) return
    saved = current
    writeStateFile(path, current).catch((error: unknown) => {
      logger.warn({ event: 'roster-not-saved', detail: errorMessage(error) }, `cannot write ${path}`)
    })
  })
  return async () => {
    const view = await views.recent()
    if (view?.stale === false) return view
    if (saved === undefined) return undefined
    const records = new Map(saved.records.map(record => [record.memberId, record]))
    return { members: saved.members, records, replicas: [] }
  }
}

async function readRosterFile (path: string): Promise<RosterFile | undefined> {
  const file = await readJsonFile(path, parseRosterFile)
  if (file === undefined) return undefined
  return {
    members: file.members.map(member => ({ ...member, id: memberId(member.id) })),
    records: file.records.flatMap(record => parseJoinRecord(JSON.stringify(record)) ?? [])
  }
}
