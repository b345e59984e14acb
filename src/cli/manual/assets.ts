/** The manual. scripts/bundle.ts evaluates this module at build time to embed it. */
import { readdirSync, readFileSync } from 'node:fs'

const ROOT = new URL('../../../', import.meta.url)

function listMarkdown (folder: string): string[] {
  const names = readdirSync(new URL(folder, ROOT)).filter(name => name.endsWith('.md'))
  return names.sort().map(name => folder + name)
}

const paths = ['docs/', 'deploy/helm/docs/'].flatMap(listMarkdown).concat('CHANGELOG.md')

/** The Markdown of each page, by its path in the repository. */
export const PAGES = Object.fromEntries(paths.map(path => [path, readFileSync(new URL(path, ROOT), 'utf8')]))
