/** Loads a module of `src/` with some of its dependencies replaced. */
import { readFileSync } from 'node:fs'
import type { Test } from 'tap'

const SOURCE_URL = new URL('../../../src/', import.meta.url)
/** Static and dynamic imports, and re-exports, except those of types. */
const IMPORT = /(?:^(?:import|export) (?!type )[\w\s{},*]+ from |^import |\bimport\()'([^']+)'/gm

/**
 * Like `t.mockImport`, but loads again only the modules that depend on a mock. The others are shared with the test,
 * which is much faster, and lets error classes keep their identity.
 * @param path relative to `src/`
 * @param mocks by a path relative to `src/`, or by the name of a built-in module such as `node:fs`
 */
export async function mockSource<T> (t: Test, path: string, mocks: Readonly<Record<string, object>>): Promise<T> {
  const entry = new URL(path, SOURCE_URL).href
  const modules = new Map(Object.entries(mocks).map(([name, mock]) => [new URL(name, SOURCE_URL).href, mock]))
  const graph = readImportGraph(entry, new Set(modules.keys()))

  // A Set's iterator also visits the items that are added meanwhile.
  const affected = new Set([entry, ...modules.keys()])
  for (const url of affected) {
    for (const [importer, imports] of graph) if (imports.includes(url)) affected.add(importer)
  }
  for (const url of [...affected].flatMap(importer => graph.get(importer) ?? [])) {
    if (!affected.has(url) && !url.startsWith('node:')) modules.set(url, await import(url) as object)
  }
  return t.mockImport<T>(entry, Object.fromEntries(modules))
}

/** Maps the URL of each module that `entry` leads to, without passing a mock, to the URLs or packages it imports. */
function readImportGraph (entry: string, mocked: ReadonlySet<string>): Map<string, readonly string[]> {
  const graph = new Map<string, readonly string[]>()
  const urls = new Set([entry])
  for (const url of urls) {
    const imports = [...readFileSync(new URL(url), 'utf8').matchAll(IMPORT)]
      .map(([, specifier = '']) => specifier.startsWith('.') ? new URL(specifier, url).href : specifier)
    graph.set(url, imports)
    for (const next of imports) if (next.startsWith('file:') && !mocked.has(next)) urls.add(next)
  }
  return graph
}
