/** Predicts which members etcd 3.6 takes for learners when it first starts on the data of 3.5. */
import { join } from 'node:path'
import { BOOLEAN, jsonParser } from '../../lib/json.ts'
import { listNewestFirst, parseFile } from './data-file.ts'
import { readBucket } from './database.ts'
import { databasePath } from './local-member.ts'
import { parseSnapshotRole } from './wal.ts'

const parseRole = jsonParser({ type: 'object', properties: { isLearner: BOOLEAN } })

/**
 * Counts the learners in the database, where etcd 3.5.1 to 3.5.19 leave every promoted member (etcd #19557). etcd 3.6
 * corrects them from the newest snapshot, but not from the WAL (`SyncLearnerPromotionIfNeeded`).
 * @throws EtcdDataError
 */
export async function countStoredLearners (etcdDir: string): Promise<number> {
  const members = [...await readBucket(databasePath(etcdDir), 'members')]
  const ids = members.filter(([, value]) => parseRole(value.toString())?.isLearner === true).map(([id]) => id)
  const [snapshot] = await listNewestFirst(join(etcdDir, 'member', 'snap'), '.snap')
  if (snapshot === undefined || ids.length === 0) return ids.length
  return parseFile(snapshot, content => ids.filter(id => parseSnapshotRole(content, id)?.isLearner !== false).length)
}
