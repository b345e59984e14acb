/** The cluster that an attached server serves, in `binding.json`. See binding-rules.ts. */
import { join } from 'node:path'
import { jsonParser, STRING, TEXTS, UINT64 } from '../lib/json.ts'
import type { FromSchema } from '../lib/json.ts'
import { readJsonFile } from '../lib/state-file.ts'

export const CLUSTER_UID = /^[0-9a-f-]{36}$/

const BINDING = {
  type: 'object',
  properties: {
    /** As the server last read it from etcd. */
    uid: { type: 'string', pattern: CLUSTER_UID.source },
    voterIds: { type: 'array', items: UINT64 },
    endpoints: TEXTS,
    /** The PEM certificates of the CAs in --pki-dir. */
    cas: { type: 'array', items: STRING }
  },
  required: ['uid', 'voterIds', 'endpoints', 'cas']
} as const

const parseBinding = jsonParser(BINDING)

export type Binding = FromSchema<typeof BINDING>

/** Returns the path of `binding.json` in a server's data directory. */
export function bindingPath (dataDir: string): string {
  return join(dataDir, 'binding.json')
}

/**
 * Reads a server's binding.
 * @returns undefined if the server has not seen a cluster yet
 * @throws Error if the file exists but cannot be read
 */
export async function readBinding (dataDir: string): Promise<Binding | undefined> {
  return readJsonFile(bindingPath(dataDir), parseBinding)
}
