import t from 'tap'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { parse } from 'yaml'
import { PAGES, renderOpenApi, updateTables } from '../../scripts/docs.ts'
import { VERSION } from '../../src/lib/version.ts'
import { OPENAPI_FILE } from '../support/openapi.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const GUIDES = ['docs', 'deploy/helm/docs', 'deploy/helm/lockkeeper'].flatMap(dir => {
  return readdirSync(join(ROOT, dir)).filter(name => name.endsWith('.md')).map(name => `${dir}/${name}`)
})
const ALL_PAGES = ['README.md', 'CONTRIBUTING.md', 'CHANGELOG.md', 'SECURITY.md', ...GUIDES]

function readText (path: string): string {
  return readFileSync(join(ROOT, path), 'utf8')
}

/** Returns the first group of every match. */
function findAll (text: string, pattern: RegExp): string[] {
  return [...text.matchAll(pattern)].map(([, group = '']) => group)
}

/** Returns the anchors that GitHub gives a page's headings. */
function listAnchors (page: string): string[] {
  const prose = readText(page).replace(/^```[^]*?^```$/gm, '')
  return findAll(prose, /^#+ (.*)$/gm).map(heading => heading.toLowerCase().replace(/[^\w -]/g, '').replace(/ /g, '-'))
}

/** Joins the string literals and comments that continue on the next line, and unescapes apostrophes. */
function unwrapText (source: string): string {
  return source.replace(/['`] \+\n *['`]/g, '').replace(/\n *(?:\*|#|\/\/) /g, ' ').replaceAll('\\\'', '\'')
}

/** A title may omit the parenthesis at the end of its heading. */
function hasSection (page: string, title: string): boolean {
  return findAll(readText(page), /^#+ (.*)$/gm).some(heading => heading === title || heading.startsWith(`${title} (`))
}

function isLinkValid (page: string, link: string): boolean {
  const [path = '', anchor] = link.split('#')
  const target = path === '' ? page : join(dirname(page), path)
  if (!existsSync(join(ROOT, target))) return false
  return anchor === undefined || listAnchors(target).includes(anchor)
}

t.test('the generated tables are up to date (run `npm run docs`)', async t => {
  for (const page of PAGES) {
    const text = readFileSync(page, 'utf8')
    t.equal(updateTables(text), text)
    t.match(text, /<!-- end -->/)
  }
})

t.test('the committed OpenAPI document is up to date (run `npm run docs`)', async t => {
  t.equal(readFileSync(OPENAPI_FILE, 'utf8'), await renderOpenApi())
})

t.test('the alert rules and dashboard reference only existing metrics', async t => {
  const documented = readFileSync(join(ROOT, 'docs', 'reference.md'), 'utf8')
  for (const file of ['helm/lockkeeper/files/alerts.yml', 'grafana/lockkeeper.json']) {
    const referenced = new Set(readFileSync(join(ROOT, 'deploy', file), 'utf8').match(/lockkeeper_\w+/g))
    t.ok(referenced.size > 5)
    for (const name of referenced) t.ok(documented.includes(`\`${name.replace(/_(bucket|count|sum)$/, '')}\``), name)
  }
})

t.test('every alert leads to a runbook, and is in their index', async t => {
  interface Rule { readonly alert: string, readonly annotations: { readonly runbook?: string } }
  const { groups } = parse(readText('deploy/helm/lockkeeper/files/alerts.yml')) as { groups: Array<{ rules: Rule[] }> }
  const rules = groups.flatMap(group => group.rules)
  t.ok(rules.length > 0)
  for (const { alert, annotations: { runbook = '' } } of rules) {
    t.ok(runbook.includes('#') && isLinkValid('README.md', runbook), alert)
    t.ok(readText('docs/runbooks.md').includes(`\`${alert}\``), alert)
  }
})

t.test('the reference lists every route of the join API', async t => {
  const sources = readdirSync(join(ROOT, 'routes')).map(name => readText(`routes/${name}`))
  const paths = sources.flatMap(source => findAll(source, /app\.\w+\('(\/v1beta1[^':]*[^':/])/g))
  t.ok(paths.length > 10)
  t.same(paths.filter(path => !readText('docs/reference.md').includes(`${path}\``)), [])
})

t.test('the documentation refers only to source files that exist', async t => {
  const paths = ALL_PAGES.flatMap(page => findAll(readText(page), /`((?:src|routes|scripts|test)\/[\w./-]+)/g))
  t.ok(paths.length > 0)
  t.same(paths.filter(path => !existsSync(join(ROOT, path))), [])
})

t.test('the protocol\'s table of evidence, whose paths start in src/, refers only to files that exist', async t => {
  const [, section = ''] = readText('docs/protocol.md').split('\n## Evidence\n')
  const paths = findAll(section, /`(\w+\/[\w./-]+)`/g)
  t.ok(paths.length > 0)
  t.same(paths.filter(path => !existsSync(join(ROOT, 'src', path))), [])
})

t.test('the architecture names only functions that are in the files that it gives', async t => {
  const rows = [...readText('docs/architecture.md').matchAll(/\| `(\w+)` \| `(src\/[\w./-]+)` \|/g)]
  const missing = rows.filter(([, name = '', path = '']) => !new RegExp(`function ${name}[ <]`).test(readText(path)))
  t.ok(rows.length > 0)
  t.same(missing.map(([row]) => row), [])
})

t.test('every relative link leads to a file, and to a heading if it has an anchor', async t => {
  const links = ALL_PAGES.flatMap(page => {
    return findAll(readText(page), /\]\((?!https?:)([^)]+)\)/g).map(link => ({ page, link }))
  })
  t.ok(links.length > 0)
  t.same(links.filter(({ page, link }) => !isLinkValid(page, link)), [])
})

t.test('every section that a message or a comment names is on the page that it gives', async t => {
  const files = ['src', 'routes', 'deploy'].flatMap(dir => {
    return readdirSync(join(ROOT, dir), { recursive: true, encoding: 'utf8' }).map(name => join(dir, name))
  })
  const references = files.filter(file => statSync(join(ROOT, file)).isFile()).flatMap(file => {
    const matches = unwrapText(readText(file)).matchAll(/"([^"\n]+)" in ((?:deploy\/helm\/)?docs\/[\w-]+\.md)/g)
    return [...matches].map(([, heading = '', page = '']) => ({ file, heading, page }))
  })
  t.ok(references.length > 30)
  t.ok(references.some(({ page }) => page.startsWith('deploy/helm/docs/')))
  t.same(references.filter(({ heading, page }) => !hasSection(page, heading)), [])
})

t.test('the Helm chart has the version of this release', async t => {
  t.has(parse(readText('deploy/helm/lockkeeper/Chart.yaml')), { version: VERSION, appVersion: VERSION })
})
