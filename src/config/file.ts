/** The format of the --config file: a YAML mapping of option names to values. */
import type { Document } from 'yaml'
import { errorMessage, UsageError } from '../lib/errors.ts'
import { readTextFile } from '../lib/text-file.ts'

/** The key for the flags that would follow `--`. Its value maps their names to their values. */
export const ETCD_FLAGS_KEY = 'etcd-flags'

export type ConfigValues = Readonly<Record<string, unknown>>

/**
 * Reads a config file.
 * @throws UsageError if the file is unreadable, or is not a YAML mapping
 */
export async function readConfigFile (path: string): Promise<Document> {
  const { isMap, parseAllDocuments, parseDocument } = await import('../lib/yaml.ts')
  try {
    // YAML allows a CR alone as a line break, but the parser does not.
    const text = (await readTextFile(path)).replace(/\r(?!\n)/g, '\n')
    if (/^```/m.test(text)) throw new Error('it has a Markdown fence. Remove the lines that start with ```')
    // The parser would take it for part of a name or a value, where it is invisible.
    const hasNoBreakSpace = text.replace(/#.*/g, '').includes('\u00A0')
    if (hasNoBreakSpace) throw new Error('it has a no-break space. Replace that with a space')
    // Warnings quote an excerpt of the file, which may be part of a token.
    const options = { logLevel: 'silent' } as const
    const documents = parseAllDocuments(text, options)
    const [syntaxError] = documents.flatMap(({ errors }) => errors)
    if (syntaxError !== undefined) throw syntaxError
    // A final `---` starts an empty document.
    const [first, second] = documents.filter(document => document.toJS() !== null)
    if (second !== undefined) throw new Error('expected one YAML document. Remove the "---" between the options')
    const config: Document = first ?? parseDocument(text, options)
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
