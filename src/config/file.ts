/** The format of the --config file: a YAML mapping of option names to values. */
import { readFileSync } from 'node:fs'
import type { Document } from 'yaml'
import { errorMessage, UsageError } from '../lib/errors.ts'

/** The key for the flags that would follow `--`. Its value maps their names to their values. */
export const ETCD_FLAGS_KEY = 'etcd-flags'

export type ConfigValues = Readonly<Record<string, unknown>>

/**
 * Reads a config file.
 * @throws UsageError if the file is unreadable, or is not a YAML mapping
 */
export async function readConfigFile (path: string): Promise<Document> {
  const { isMap, parseDocument } = await import('../lib/yaml.ts')
  try {
    // Warnings quote an excerpt of the file, which may be part of a token.
    const config: Document = parseDocument(readFileSync(path, 'utf8'), { logLevel: 'error' })
    if (config.errors[0] !== undefined) throw config.errors[0]
    if (config.toJS() === null) config.contents = config.createNode({})
    if (!isMap(config.contents)) throw new Error('expected a YAML mapping, such as "hold: 5s"')
    if (!isMap(config.get(ETCD_FLAGS_KEY) ?? config.contents)) {
      throw new Error(`expected a mapping under ${ETCD_FLAGS_KEY}, such as "metrics: extensive"`)
    }
    return config
  } catch (cause) {
    const [summary = ''] = errorMessage(cause).split('\n')
    throw new UsageError(`cannot load config file ${path}: ${summary}`, { cause })
  }
}
