/** An attached server's copy of the cluster settings, in `settings.json`. Any other server uses its member's copy. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { SavedSettings } from '../admission/rules/settings.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import { errorMessage } from '../lib/errors.ts'
import { hexId, memberId } from '../lib/etcd.ts'
import { HEX_ID, jsonParser, NUMBER, STRING } from '../lib/json.ts'
import type { Logger } from '../lib/logger.ts'
import { readJsonFile, writeStateFile } from '../lib/state-file.ts'

const FILE_NAME = 'settings.json'

const parseSettingsFile = jsonParser({
  type: 'object',
  properties: { clusterId: HEX_ID, revision: NUMBER, settings: { type: 'object', additionalProperties: STRING } },
  required: ['clusterId', 'revision', 'settings']
})

/** Returns the copy in a server's data directory, or none if it is missing or unreadable. */
export async function readSettingsFile (dataDir: string): Promise<SavedSettings[]> {
  const saved = await readJsonFile(join(dataDir, FILE_NAME), parseSettingsFile).catch(() => undefined)
  return saved === undefined ? [] : [saved]
}

/** Saves the settings that are in force whenever they change. */
export function trackSettings (dataDir: string, views: ViewFeed, logger: Logger): void {
  const path = join(dataDir, FILE_NAME)
  let saved: SavedSettings | undefined
  followViews(views, view => {
    if (view.settingsSource.kind === 'unset') return
    const current = { clusterId: hexId(memberId(view.clusterId)), ...view.settingsSource.version }
    if (isDeepStrictEqual(current, saved)) return
    saved = current
    writeStateFile(path, current).catch((error: unknown) => {
      logger.warn({ event: 'settings-not-saved', detail: errorMessage(error) }, `cannot write ${path}`)
    })
  })
}
