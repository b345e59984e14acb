import t from 'tap'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'
import { PAGES, updateTables } from '../../scripts/docs.ts'
import { VERSION } from '../../src/lib/version.ts'

const ROOT = join(import.meta.dirname, '..', '..')

t.test('the generated tables are up to date (run `npm run docs`)', async t => {
  for (const page of PAGES) {
    const text = readFileSync(page, 'utf8')
    t.equal(updateTables(text), text)
    t.match(text, /<!-- end -->/)
  }
})

t.test('the alert rules and dashboard reference only existing metrics', async t => {
  const documented = readFileSync(join(ROOT, 'docs', 'metrics.md'), 'utf8')
  for (const file of ['prometheus/alerts.yml', 'grafana/lockkeeper.json']) {
    const referenced = new Set(readFileSync(join(ROOT, 'deploy', file), 'utf8').match(/lockkeeper_\w+/g))
    t.ok(referenced.size > 5)
    for (const name of referenced) t.ok(documented.includes(`\`${name.replace(/_(bucket|count|sum)$/, '')}\``), name)
  }
})

t.test('the documentation refers only to source files that exist', async t => {
  const guides = readdirSync(join(ROOT, 'docs')).filter(name => name.endsWith('.md'))
  const pages = ['README.md', 'CONTRIBUTING.md', ...guides.map(name => `docs/${name}`)]
  const paths = pages.flatMap(page => {
    return readFileSync(join(ROOT, page), 'utf8').match(/(?<=`|\.\.\/)(src|routes|scripts|test)\/[\w./-]+/g) ?? []
  })
  t.ok(paths.length > 0)
  t.same(paths.filter(path => !existsSync(join(ROOT, path))), [])
})

t.test('the Helm chart has the version and the alerts of this release', async t => {
  const read = (path: string): string => readFileSync(join(ROOT, 'deploy', path), 'utf8')
  t.has(parse(read('helm/lockkeeper/Chart.yaml')), { version: VERSION, appVersion: VERSION })
  // Helm reads no file outside the chart, and npm packs no symbolic link.
  t.equal(read('helm/lockkeeper/files/alerts.yml'), read('prometheus/alerts.yml'))
})
