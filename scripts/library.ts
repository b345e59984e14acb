/** Builds `lockkeeper/fastify` and `lockkeeper/client`, with their dependencies and their declarations. */
import { build } from 'esbuild'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import ts from 'typescript'
import { DIST, options, ROOT, writeIfChanged } from './bundle.ts'

const ENTRY_POINTS = ['fastify', 'client']
const OUT_DIR = join(DIST, 'lib')
/** The bundled CommonJS packages load Node's own modules with `require`. */
const BANNER = 'const require = process.getBuiltinModule("node:module").createRequire(import.meta.url);'

/** Writes the ES modules and their declarations to `dist/lib/`. */
export async function bundleLibrary (): Promise<void> {
  const { outputFiles, metafile } = await build({
    ...options,
    entryPoints: ENTRY_POINTS.map(name => `src/${name}.ts`),
    outdir: OUT_DIR,
    outExtension: { '.js': '.mjs' },
    chunkNames: 'chunks/[name]-[hash]',
    splitting: true,
    format: 'esm',
    // Node prints the source line of an uncaught error, and in a minified file that buries the message.
    minifyWhitespace: false,
    banner: { js: BANNER }
  })
  if (Object.keys(metafile.inputs).some(path => path.startsWith('node_modules/fastify/'))) {
    throw new Error('the library imports Fastify, but must run on the application\'s. Import only its types')
  }
  for (const { path, contents } of outputFiles) writeIfChanged(path, Buffer.from(contents), 0o644)
  for (const name of ENTRY_POINTS) writeIfChanged(join(OUT_DIR, `${name}.d.mts`), Buffer.from(declare(name)), 0o644)
}

/** Makes the declarations from the entry point alone, so that no internal type becomes part of the API. */
function declare (name: string): string {
  const source = readFileSync(join(ROOT, 'src', `${name}.ts`), 'utf8')
  const { outputText, diagnostics = [] } = ts.transpileDeclaration(source, { reportDiagnostics: true })
  const [problem] = diagnostics.map(({ messageText }) => ts.flattenDiagnosticMessageText(messageText, ' '))
  if (problem !== undefined) throw new Error(`cannot declare src/${name}.ts: ${problem}`)
  if (outputText.includes("from './")) throw new Error(`an export of src/${name}.ts refers to another module`)
  return outputText
}
