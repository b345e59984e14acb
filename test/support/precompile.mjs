/**
 * Fills the loader's cache before `npm test`. Otherwise, in a fresh clone, every test process would start its own
 * esbuild process and worker thread.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { compile } from './loader.mjs'

for (const directory of ['src', 'routes', 'demo', 'test/integration', 'test/support', 'test/unit']) {
  const root = join(import.meta.dirname, '..', '..', directory)
  for (const file of readdirSync(root, { recursive: true, encoding: 'utf8' })) {
    if (file.endsWith('.ts')) compile(join(root, file))
  }
}
