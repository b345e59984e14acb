import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { parse } from 'yaml'
import { PAGES } from '../../../../src/cli/manual/assets.ts'
import { listPages, readManual } from '../../../../src/cli/manual/pages.ts'
import { appendDocsCommands } from '../../../../src/cli/manual/references.ts'
import { REPO_ROOT } from '../../../support/executable.ts'
import { lockkeeper } from '../../../support/server.ts'

function isUnknown (reference: string): boolean {
  try {
    return readManual(reference) === ''
  } catch {
    return true
  }
}

function listTargets (text: string): string[] {
  return text.match(/(?<=lockkeeper docs )\S+$/gm) ?? []
}

t.test('prints a section with its subsections, and nothing of the next', async t => {
  const section = readManual('runbooks#the-database-is-full-nospace')
  t.match(section, /^## The database is full \(NOSPACE\)\n/)
  t.match(section, '### Raise the quota during the alarm', 'a comment in a code block does not end it')
  t.notMatch(section, '## A certificate is about to expire')
  t.match(readManual('runbooks#etcds-errors'), /Use an `https:\/\/` endpoint. \|\n$/, 'the last one ends with the page')
})

t.test('accepts a reference as it is copied from an alert or a message', async t => {
  const expected = readManual('runbooks#the-database-is-full-nospace')
  for (const reference of [
    'docs/runbooks.md#the-database-is-full-nospace',
    'runbooks.md#the-database-is-full',
    'runbooks#The database is full',
    '"The database is full" in docs/runbooks.md',
    'The database is full in docs/runbooks.md.',
    'see: "The database is full" in docs/runbooks.md',
    'See The database is full in docs/runbooks.md).'
  ]) t.equal(readManual(reference), expected, reference)
  t.not(readManual('deploy/helm/docs/clients.md'), readManual('docs/clients.md'))
})

t.test('says what exists instead of an unknown page or section', async t => {
  for (const page of ['nothing', 'constructor', '../package.json', '#quorum-is-lost', '']) {
    t.throws(() => readManual(page), { code: 'InvalidUsage', message: 'lockkeeper docs' }, page)
  }
  t.throws(() => readManual('runbooks#quorum'), { code: 'InvalidUsage', message: 'runbooks#quorum-is-lost' })
})

t.test('every listed page can be printed, and so can every page or section that it links to', async t => {
  const names = listPages().split('\n').slice(1, -1).map(row => row.split(' ')[0]!)
  t.equal(new Set(names).size, Object.keys(PAGES).length)
  const links = names.flatMap(name => readManual(name).match(/(?<=\]\()[^):]+(?=\))/g) ?? [])
  // The others lead to files that are not in the manual.
  const toPages = [...new Set(links)].filter(link => !link.includes('.'))
  t.ok(toPages.includes('helm/guide#operate'))
  t.same(toPages.filter(isUnknown), [])
})

t.test('every alert has a command that prints its runbook', async t => {
  interface Rule { readonly alert: string, readonly annotations: Readonly<Record<'runbook' | 'manual', string>> }
  const file = readFileSync(join(REPO_ROOT, 'deploy/helm/lockkeeper/files/alerts.yml'), 'utf8')
  const rules = (parse(file) as { groups: Array<{ rules: Rule[] }> }).groups.flatMap(group => group.rules)
  t.ok(rules.length > 20)
  for (const { alert, annotations: { runbook, manual } } of rules) {
    t.equal(readManual(listTargets(manual)[0] ?? ''), readManual(runbook), alert)
  }
})

t.test('a text gets one command for each part of the manual that it names', async t => {
  const text = 'See "Quorum is lost" in docs/runbooks.md, or docs/k0s.md. Then see docs/k0s.md again'
  t.same(listTargets(appendDocsCommands(text)), ['runbooks#quorum-is-lost', 'k0s'])
  t.equal(appendDocsCommands('No problems found.'), 'No problems found.')
})

t.test('the command prints the embedded manual', async t => {
  t.has(await lockkeeper('docs'), { code: 0, stdout: listPages() })
  const { code, stdout } = await lockkeeper('docs', 'Quorum is lost', 'in', 'docs/runbooks.md')
  t.equal(code, 0)
  t.match(stdout, /^## Quorum is lost\n.*\(backup#restore-from-a-survivor\)/s)
})

t.test('the image\'s build context has every page', async t => {
  const included = readFileSync(join(REPO_ROOT, '.dockerignore'), 'utf8').match(/(?<=^!).*/gm) ?? []
  const isIncluded = (path: string): boolean => included.some(each => path === each || path.startsWith(`${each}/`))
  t.same(Object.keys(PAGES).filter(path => !isIncluded(path)), [])
})
