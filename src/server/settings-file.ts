/** An attached server's copy of the cluster settings, in `settings.json`. Any other server uses its member's copy. */
import { join } from 'node:path'
import type { SavedSettings } from '../admission/rules/settings.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import { hexId, memberId } from '../lib/etcd.ts'
import { HEX_ID, jsonParser, NUMBER, STRING } from '../lib/json.ts'
import type { Logger } from '../lib/logger.ts'
import { readJsonFile } from '../lib/state-file.ts'
import { createStateSaver } from './state-saver.ts'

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
  const save = createStateSaver<SavedSettings>(join(dataDir, FILE_NAME), logger, 'settings-not-saved')
  followViews(views, view => {
    if (view.settingsSource.kind === 'unset') return
    save({ clusterId: hexId(memberId(view.clusterId)), ...view.settingsSource.version })
  })
}
