/**
 * `npm run docs` regenerates the reference tables, the list of finding codes and the OpenAPI document from the source.
 * Unit tests check that they are up to date.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Option } from 'commander'
import { registerClientMetrics } from '../src/api/status/client-certificates/metrics.ts'
import { FINDINGS } from '../src/api/status/finding-table.ts'
import type { FindingRow } from '../src/api/status/finding-table.ts'
import { createMetrics, registerClusterMetrics } from '../src/api/status/metrics.ts'
import { registerBackupMetrics } from '../src/cluster/backup/metrics.ts'
import { initOptions, joinOptions, serveOptions, settingOptions } from '../src/config/options.ts'
import { ACCESS_FLAGS } from '../src/etcd/access-flags.ts'
import { ERROR_CODES } from '../src/lib/error-codes.ts'
import { REASONS } from '../src/lib/reasons.ts'
import { registerSplitBrainMetric } from '../src/member/fencing/plugin.ts'
import { registerProtectionMetric } from '../src/server/k0s/monitor.ts'
import { registerSharedUrlMetrics } from '../src/server/shared-url-monitor.ts'
import { withTeardown } from '../test/tools/bench/benchmark.ts'
import { createTestApp } from '../test/support/app.ts'
import { OPENAPI_FILE, WITH_FENCE_ROUTES } from '../test/support/openapi.ts'

export const PAGES = [join(import.meta.dirname, '..', 'docs/reference.md')]
export const FINDING_CODES_FILE = join(import.meta.dirname, '..', 'src/api/schemas/finding-codes.ts')

const metrics = createMetrics()
registerClusterMetrics(metrics.registry, { latest: () => undefined, outage: () => undefined })
registerClientMetrics(metrics.registry, async () => ({ ok: true, records: [] }))
registerSplitBrainMetric(metrics.registry)
registerSharedUrlMetrics(metrics.registry, { latest: () => undefined, outage: () => undefined }, () => undefined)
registerBackupMetrics(metrics.registry, async () => undefined)
registerProtectionMetric(metrics.registry, () => undefined)
/** Name, type and help text of each Lockkeeper metric. */
const metricRows = [...(await metrics.registry.metrics()).matchAll(/^# HELP (lockkeeper_\S+) (.*)\n# TYPE \S+ (\S+)/gm)]
  .map(([, name, help, type]) => [`\`${name}\``, String(type), String(help)])
metrics.close()

const reasonRows = Object.entries(REASONS)
  .map(([code, { status, meaning, remediation }]) => [String(status), `\`${code}\``, meaning, remediation])

const errorRows = Object.entries(ERROR_CODES).map(([code, meaning]) => [`\`${code}\``, meaning])

const findingRows = Object.entries<FindingRow>(FINDINGS)
  .sort(([a], [b]) => a.localeCompare(b, 'en'))
  .map(([code, row]) => [`\`${code}\``, formatSeverity(row), row.meaning])

const ACCESS_RULES = {
  equal: 'Must be equal',
  presence: 'Must be set on both members or on neither',
  wildcard: 'May have the wildcard address only as in [Listen addresses](existing-etcd.md#listen-addresses)'
}
const flagsByRule = new Map<string, string[]>()
for (const [name, row] of ACCESS_FLAGS) {
  const rule = row.rule === 'ignored' ? `Not compared. ${row.reason}` : ACCESS_RULES[row.rule]
  flagsByRule.set(rule, [...flagsByRule.get(rule) ?? [], `\`--${name}\``])
}
const accessRows = [...flagsByRule].map(([rule, flags]) => [rule, flags.join(', ')])

const tables: Readonly<Record<string, () => string>> = {
  'reasons': () => formatTable(['Status', 'Reason', 'Meaning', 'Remediation'], reasonRows),
  'error codes': () => formatTable(['Code', 'Meaning'], errorRows),
  'findings': () => formatTable(['Code', 'Severity', 'Meaning'], findingRows),
  'access flags': () => formatTable(['Rule', 'etcd flags'], accessRows),
  'init options': () => formatOptions(initOptions().filter(option => !(option.name() in settingOptions()))),
  'serve options': () => formatOptions(serveOptions()),
  'join options': () => formatOptions(joinOptions()),
  'metrics': () => formatTable(['Metric', 'Type', 'Description'], metricRows)
}

/** Returns the page with its tables brought up to date. */
export function updateTables (text: string): string {
  return text.replace(/(<!-- (.+) -->\n)[\s\S]*?(<!-- end -->)/g, (whole, begin: string, name: string, end: string) => {
    const render = tables[name]
    return render === undefined ? whole : `${begin}${render()}\n${end}`
  })
}

/** Returns the OpenAPI document of a server with every route, indented so that a change shows in a diff. */
export async function renderOpenApi (): Promise<string> {
  return withTeardown(async scope => {
    const { app, log } = await createTestApp(scope, {}, WITH_FENCE_ROUTES)
    const response = await app.inject('/openapi.json')
    if (response.statusCode !== 200) throw new Error(`cannot build the OpenAPI document:\n${log.join('')}`)
    return `${JSON.stringify(response.json(), undefined, 2)}\n`
  })
}

/** Returns the source of src/api/schemas/finding-codes.ts. */
export function renderFindingCodes (): string {
  const codes = Object.keys(FINDINGS).map(code => `'${code}'`).join(', ')
  return `/**
 * Generated from src/api/status/finding-table.ts by \`npm run docs\`. The schemas use this copy, because
 * \`lockkeeper join\` loads them, and needs none of the table's text.
 */
export const FINDING_CODES = [
${codes.replace(/(.{1,118})(?: |$)/g, '  $1\n')}] as const

export type FindingCode = typeof FINDING_CODES[number]
`
}

function formatSeverity ({ severity, exception }: FindingRow): string {
  if (exception === undefined) return severity
  return `${severity}; ${severity === 'error' ? 'warning' : 'error'} ${exception}`
}

function formatOptions (options: readonly Option[]): string {
  const rows = options.map(({ flags, description, defaultValueDescription }) => {
    let defaultValue = defaultValueDescription ?? ''
    // The default data directory depends on the user who runs this script.
    if (flags.startsWith('--data-dir') && defaultValueDescription !== undefined) {
      defaultValue = '/var/lib/lockkeeper for root, otherwise ~/.local/state/lockkeeper'
    }
    const text = defaultValue === '' ? description : `${description} (default: ${defaultValue})`
    return [`\`${flags}\``, text.replaceAll('|', '\\|')]
  })
  return formatTable(['Option', 'Description'], rows)
}

function formatTable (header: readonly string[], rows: ReadonlyArray<readonly string[]>): string {
  return [header, header.map(() => '---'), ...rows].map(row => `| ${row.join(' | ')} |`).join('\n')
}

async function regenerate (): Promise<void> {
  if (readFileSync(FINDING_CODES_FILE, 'utf8') !== renderFindingCodes()) {
    writeFileSync(FINDING_CODES_FILE, renderFindingCodes())
    // This process has built its schemas from the old codes.
    execFileSync(process.execPath, [...process.execArgv, import.meta.filename], { stdio: 'inherit' })
    return
  }
  for (const page of PAGES) writeFileSync(page, updateTables(readFileSync(page, 'utf8')))
  writeFileSync(OPENAPI_FILE, await renderOpenApi())
}

if (process.argv[1] === import.meta.filename) await regenerate()
