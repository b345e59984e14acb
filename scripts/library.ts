/** Builds `lockkeeper/fastify` and `lockkeeper/client`, which import their dependencies, and their declarations. */
import { build } from 'esbuild'
import type { Metafile, Plugin } from 'esbuild'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import ts from 'typescript'
import { DIST, EMBEDDED, evaluateModule, options, ROOT, writeIfChanged } from './bundle.ts'

const ENTRY_POINTS = ['fastify', 'client']
const OUT_DIR = join(DIST, 'lib')
/** These are not bundled, because esbuild would move the import of a package before their code. */
const X509_LOADER = ['x509.mjs', 'reflect.mjs']
const PACKAGE_NAME = /^(?!\.|node:)(?:@[^/]+\/)?[^/]+/

/** Loads `@peculiar/x509` without `reflect-metadata`, which changes the global `Reflect`. */
const keepReflect: Plugin = {
  name: 'keep-reflect',
  setup (builder) {
    builder.onResolve({ filter: /^(@peculiar\/x509|reflect-metadata)$/ }, () => {
      return { path: './x509.mjs', external: true }
    })
  }
}

/** Builds the joiner's schemas now. At run time, TypeBox's 300 modules would take a third of the client's import. */
const inlineSchemas: Plugin = {
  name: 'inline-schemas',
  setup (builder) {
    builder.onLoad({ filter: /\/src\/member\/api\/(fence|response)-schemas\.ts$/ }, evaluateModule)
  }
}

/** Writes the ES modules, their entry points for CommonJS, and their declarations to `dist/lib/`. */
export async function bundleLibrary (): Promise<void> {
  const { outputFiles, metafile } = await build({
    ...options,
    entryPoints: ENTRY_POINTS.map(name => `src/${name}.ts`),
    outdir: OUT_DIR,
    outExtension: { '.js': '.mjs' },
    splitting: true,
    format: 'esm',
    packages: 'external',
    plugins: [...options.plugins, keepReflect, inlineSchemas],
    // Node prints the source line of an uncaught error, and in a minified file that buries the message.
    minifyWhitespace: false
  })
  requireDeclared(metafile)
  for (const { path, contents } of outputFiles) writeIfChanged(path, Buffer.from(contents), 0o644)
  for (const file of X509_LOADER) write(file, readFileSync(join(EMBEDDED, file), 'utf8'))
  for (const name of ENTRY_POINTS) {
    // Node can require an ES module, but TypeScript's `--module node16` does not know that.
    write(`${name}.cjs`, wrapForCommonJs(name, metafile))
    // Only this direction can be imported, and two copies would declare the decorator with two types.
    write(`${name}.d.cts`, declare(name))
    write(`${name}.d.mts`, `export * from './${name}.cjs'\n`)
  }
}

/** Assigns each export by name, so that Node also finds them if this file is imported. */
function wrapForCommonJs (name: string, { outputs }: Metafile): string {
  const { exports = [] } = outputs[`dist/lib/${name}.mjs`] ?? {}
  const assignments = exports.map(exported => `exports.${exported} = library.${exported}\n`)
  return `const library = require('./${name}.mjs')\n${assignments.join('')}`
}

function write (file: string, text: string): void {
  writeIfChanged(join(OUT_DIR, file), Buffer.from(text), 0o644)
}

/** Fails on an import that would work only in a checkout. Fastify is no dependency: the plugin gets an instance. */
function requireDeclared ({ outputs }: Metafile): void {
  const { dependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { dependencies: object }
  const imports = Object.values(outputs).flatMap(output => output.imports.filter(({ external }) => external))
  const packages = new Set(imports.flatMap(({ path }) => PACKAGE_NAME.exec(path) ?? []))
  const undeclared = [...packages].filter(name => !Object.hasOwn(dependencies, name))
  if (undeclared.length === 0) return
  throw new Error(`the library imports ${undeclared.join(', ')}, which package.json does not have in dependencies. ` +
    'Add each there, or import only its types')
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
