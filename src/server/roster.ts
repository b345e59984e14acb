/**
 * Keeps a copy of the roster in `roster.json`. After a long outage, members without CA keys need new certificates
 * before the cluster can regain quorum, and etcd serves no reads at startup until then.
 */
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import type { JoinRecord, Member, Roster } from '../admission/rules/types.ts'
import type { ViewCache } from '../admission/view.ts'
import { errorMessage } from '../lib/errors.ts'
import type { Logger } from '../lib/logger.ts'
import { readStateFile } from '../lib/state-file.ts'

interface RosterFile {
  readonly members: readonly Member[]
  readonly records: readonly JoinRecord[]
}

/**
 * Saves the roster whenever it changes.
 * @returns a function that returns the current roster, or the last known one while etcd has no quorum
 */
export async function trackRoster (
  dataDir: string, views: Pick<ViewCache, 'latest' | 'recent' | 'onRefresh'>, logger: Logger
): Promise<() => Promise<Roster | undefined>> {
  const path = join(dataDir, 'roster.json')
  // A missing or unreadable file only means that this server cannot sign until it has seen the cluster.
  let saved = await readStateFile(path).catch(() => '') ?? ''
  function saveIfChanged (): void {
    const view = views.latest()
    if (view?.stale !== false) return
    const text = JSON.stringify({
      members: view.members.map(({ id, name, peerUrls, clientUrls, isLearner }) =>
        ({ id, name, peerUrls, clientUrls, isLearner })),
      records: view.members.flatMap(({ id }) => view.records.get(id) ?? [])
    } satisfies RosterFile)
    if (text === saved) return
    saved = text
    writeFileAtomic(path, text, { mode: 0o600 }).catch((error: unknown) => {
      logger.warn({ event: 'roster-not-saved', detail: errorMessage(error) }, `cannot write ${path}`)
    })
  }
  saveIfChanged()
  views.onRefresh(saveIfChanged)
  return async () => {
    const view = await views.recent()
    return view?.stale === false ? view : parseRoster(saved)
  }
}

function parseRoster (text: string): Roster | undefined {
  try {
    const { members, records } = JSON.parse(text) as RosterFile
    return { members, records: new Map(records.map(record => [record.memberId, record])), replicas: [] }
  } catch {
    return undefined // The file is missing or corrupt.
  }
}
