/** Writes the tables of the documentation from the code: `npm run docs`. A unit test checks that they are current. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Option } from 'commander'
import { joinOptions, serveOptions } from '../src/config/options.ts'
import { REASONS } from '../src/admission/rules/reasons.ts'
import { createMetrics } from '../src/server/metrics.ts'

export const PAGES = ['docs/reference.md', 'docs/metrics.md'].map(name => join(import.meta.dirname, '..', name))

const metrics = createMetrics()
/** Name, type and help text of each metric of our own. */
const metricRows = [...(await metrics.render()).matchAll(/^# HELP (lockkeeper_\S+) (.*)\n# TYPE \S+ (\S+)/gm)]
  .map(([, name, help, type]) => [`\`${name}\``, String(type), String(help)])
metrics.close()

const reasonRows = Object.entries(REASONS)
  .map(([code, { status, meaning, remediation: remedy }]) => [String(status), `\`${code}\``, meaning, remedy])

const tables: Readonly<Record<string, () => string>> = {
  'reasons': () => table(['status', 'reason', 'what it means', 'what to do'], reasonRows),
  'serve options': () => optionTable(serveOptions()),
  'join options': () => optionTable(joinOptions()),
  'metrics': () => table(['metric', 'type', ''], metricRows)
}

/** Returns the page with its tables brought up to date. */
export function refresh (text: string): string {
  return text.replace(/(<!-- (.+) -->\n)[\s\S]*?(<!-- end -->)/g, (whole, begin: string, name: string, end: string) => {
    const make = tables[name]
    return make === undefined ? whole : `${begin}${make()}\n${end}`
  })
}

function optionTable (options: readonly Option[]): string {
  const rows = options.map(({ flags, description, defaultValueDescription }) => {
    let byDefault = defaultValueDescription ?? ''
    // The default data directory depends on the user who runs this script.
    if (flags.startsWith('--data-dir') && defaultValueDescription !== undefined) {
      byDefault = '/var/lib/lockkeeper for root, else ~/.local/state/lockkeeper'
    }
    return [`\`${flags}\``, description.replaceAll('|', '\\|'), byDefault]
  })
  return table(['option', '', 'default'], rows)
}

function table (head: readonly string[], rows: ReadonlyArray<readonly string[]>): string {
  return [head, head.map(() => '---'), ...rows].map(row => `| ${row.join(' | ')} |`).join('\n')
}

if (process.argv[1] === import.meta.filename) {
  for (const page of PAGES) writeFileSync(page, refresh(readFileSync(page, 'utf8')))
}
