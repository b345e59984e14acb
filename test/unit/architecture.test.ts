/** Enforces the dependency rules in docs/architecture.md. Type-only and dynamic imports count too. */
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from 'tap'

const ROOT = join(import.meta.dirname, '..', '..')

const files = ['src', 'routes']
  .flatMap(dir => readdirSync(join(ROOT, dir), { recursive: true, encoding: 'utf8' }).map(name => join(dir, name)))
  .filter(file => file.endsWith('.ts'))

const imports = files.flatMap(from => {
  const matches = readFileSync(join(ROOT, from), 'utf8').matchAll(/(?:from |import[ (])'(\.[^']*)'/g)
  return [...matches].map(([, specifier]) => ({ from, to: join(dirname(from), specifier!) }))
})

t.test('the admission rules depend only on each other and on lib', async t => {
  const rules = 'src/admission/rules/'
  const external = imports.filter(({ from, to }) => from.startsWith(rules) && !to.startsWith(rules))
  t.same(external.filter(({ to }) => !to.startsWith('src/lib/')), [])
})

t.test('there are no import cycles', async t => {
  const visited = new Set<string>()
  const cycles: string[][] = []
  function visit (file: string, path: readonly string[]): void {
    if (path.includes(file)) cycles.push(path.slice(path.indexOf(file)))
    if (visited.has(file)) return
    visited.add(file)
    for (const { to } of imports.filter(({ from }) => from === file)) visit(to, [...path, file])
  }
  for (const file of files) visit(file, [])
  t.same(cycles, [])
})
