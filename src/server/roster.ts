/**
 * Keeps a copy of the roster in `roster.json`. After a long outage, members without CA keys need new certificates
 * before the cluster can regain quorum, and etcd serves no reads at startup until then.
 */
import { join } from 'node:path'
import type { ClusterView, JoinRecord, Roster } from '../admission/rules/types.ts'
import { parseJoinRecord } from '../admission/state/codec.ts'
import { followViews } from '../admission/view.ts'
import type { ViewCache } from '../admission/view.ts'
import type { ClusterIdentity } from '../etcd/cluster-identity.ts'
import { hexId, memberId } from '../lib/etcd.ts'
import type { Member, MemberId } from '../lib/etcd.ts'
import { BOOLEAN, FLAT_OBJECT, HEX_ID, jsonParser, STRING, STRINGS, UINT64 } from '../lib/json.ts'
import type { Logger } from '../lib/logger.ts'
import { readJsonFile } from '../lib/state-file.ts'
import { isSameCa } from '../pki/authority.ts'
import { recoverRecord } from './record-repair.ts'
import { createStateSaver } from './state-saver.ts'

const FILE_NAME = 'roster.json'

interface RosterFile {
  /** In hexadecimal. */
  readonly clusterId: string
  /** The PEM CA with which the server signed for these members. Empty if it had none. */
  readonly issuer: string
  readonly members: readonly Member[]
  readonly records: readonly JoinRecord[]
}

const parseJson = jsonParser({
  type: 'object',
  properties: {
    clusterId: HEX_ID,
    issuer: STRING,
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
  required: ['clusterId', 'issuer', 'members', 'records']
})

/**
 * Saves the roster whenever it changes. It keeps the join record of a member, even if etcd has lost it.
 * @param issuer the PEM CA with which the server signs, if any, or else the ID of the rotation that it is in
 * @returns a function that returns the current roster, or the last known one while etcd has no quorum
 */
export async function trackRoster (
  dataDir: string | undefined, views: Pick<ViewCache, 'latest' | 'recent' | 'onRefresh'>, logger: Logger, issuer = ''
): Promise<() => Promise<Roster | undefined>> {
  const path = dataDir && join(dataDir, FILE_NAME)
  // A missing or unreadable file only means that this server cannot sign until it has seen the cluster.
  const stored = path === undefined ? undefined : await readRosterFile(path).catch(() => undefined)
  // The members of a cluster that this host served before must not get certificates for the present one.
  let known = stored !== undefined && isSameCa(stored.issuer, issuer) ? stored : undefined
  const save = createStateSaver(path, logger, 'roster-not-saved', known)
  followViews(views, view => {
    known = {
      clusterId: hexId(memberId(view.clusterId)),
      issuer,
      members: view.members.map(({ id, name, peerUrls, clientUrls, isLearner }) =>
        ({ id, name, peerUrls, clientUrls, isLearner })),
      records: listMemberRecords(view, known)
    }
    save(known)
  })
  return async () => {
    const view = await views.recent()
    if (view?.stale === false) return { ...view, records: indexRecords(listMemberRecords(view, known)) }
    return known && { members: known.members, records: indexRecords(known.records), replicas: [] }
  }
}

/** Lists the join records of the current members, and takes those that etcd has lost from the previous roster. */
function listMemberRecords (view: ClusterView, previous: RosterFile | undefined): JoinRecord[] {
  const copies = indexRecords(previous?.clusterId === hexId(memberId(view.clusterId)) ? previous.records : [])
  return view.members.flatMap(({ id }) => {
    const stored = view.records.get(id)
    return recoverRecord(stored, copies.get(id)) ?? stored ?? []
  })
}

function indexRecords (records: readonly JoinRecord[]): ReadonlyMap<MemberId, JoinRecord> {
  return new Map(records.map(record => [record.memberId, record]))
}

/** Identifies the cluster that the server in a data directory saw last. Empty if the file is missing or unreadable. */
export async function readRosterIdentity (dataDir: string): Promise<ClusterIdentity> {
  const roster = await readRosterFile(join(dataDir, FILE_NAME)).catch(() => undefined)
  return { clusterId: roster?.clusterId, memberIds: roster?.members.map(({ id }) => hexId(id)) }
}

async function readRosterFile (path: string): Promise<RosterFile | undefined> {
  return readJsonFile(path, parseRosterFile)
}

function parseRosterFile (text: string): RosterFile | undefined {
  const file = parseJson(text)
  if (file === undefined) return undefined
  const records = file.records.flatMap(record => parseJoinRecord(JSON.stringify(record)) ?? [])
  if (records.length < file.records.length) return undefined
  return { ...file, members: file.members.map(member => ({ ...member, id: memberId(member.id) })), records }
}
