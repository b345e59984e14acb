/** Bundles the sources and their dependencies with esbuild. The tests run the same bundles that are shipped. */
import { build, transform } from 'esbuild'
import type { BuildOptions, Metafile, Plugin, TransformOptions } from 'esbuild'
import { mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import protobuf from 'protobufjs'
import { sync as writeFileAtomicSync } from 'write-file-atomic'

export const ROOT = join(import.meta.dirname, '..')
export const DIST = join(ROOT, 'dist')
export const EMBEDDED = join(import.meta.dirname, 'embedded')
/** The script that loads the chunks. */
export const ENTRY_POINT = 'lockkeeper.js'

/** Returns etcd3's rpc.proto as JSON. */
function readEtcdSchema (): protobuf.INamespace {
  return new protobuf.Root().loadSync(join(ROOT, 'node_modules/etcd3/proto/rpc.proto'), { keepCase: true }).toJSON()
}

/** Runs a module whose exports are all JSON values, and replaces it with those. */
export async function evaluateModule ({ path }: { readonly path: string }): Promise<{ contents: string }> {
  const values = Object.entries(await import(path) as Record<string, unknown>)
  return { contents: values.map(([name, value]) => `export const ${name} = ${JSON.stringify(value)}`).join('\n') }
}

/** Inlines the files that the sources read from disk at run time. */
const inlineAssets: Plugin = {
  name: 'inline-assets',
  setup (builder) {
    // These modules only read files, so they can be evaluated at build time.
    builder.onLoad({ filter: /\/src\/(.+\/assets|lib\/version)\.ts$/ }, evaluateModule)
    builder.onLoad({ filter: /\/etcd3\/lib\/connection-pool\.js$/ }, ({ path }) => {
      const text = readFileSync(path, 'utf8')
      const loadCall = 'loadSync)(`${__dirname}/../proto/rpc.proto`'
      if (!text.includes(loadCall)) throw new Error('cannot inline rpc.proto: etcd3 has changed how it loads the file')
      return { contents: text.replace(loadCall, () => `fromJSON)(${JSON.stringify(readEtcdSchema())}`) }
    })
  }
}

/** The options of every bundle. */
export const options = {
  absWorkingDir: ROOT,
  write: false,
  bundle: true,
  platform: 'node',
  target: 'node20',
  // Identifiers are not minified, to keep stack traces readable.
  minifySyntax: true,
  // Reduces the size by a third.
  minifyWhitespace: true,
  legalComments: 'none',
  plugins: [inlineAssets],
  metafile: true,
  logLevel: 'warning'
} satisfies BuildOptions

export interface Chunks {
  /** The code of each CommonJS file, by its relative path. */
  readonly files: ReadonlyMap<string, string>
  readonly metafile: Metafile
}

/** Builds the CLI for `dist/` and for the executable. It is split at each `import()`, so commands load only parts. */
export async function bundleChunks (): Promise<Chunks> {
  const { metafile, outputFiles } = await build({
    ...options,
    entryPoints: { main: 'src/cli/main.ts' },
    outdir: DIST,
    chunkNames: 'chunks/[name]-[hash]',
    splitting: true,
    format: 'esm'
  })
  // esbuild splits only ES modules. Node loads CommonJS faster, and an executable can load it from its assets.
  const { platform, target, minifyWhitespace } = options
  const toCommonJs: TransformOptions = {
    platform, target, minifyWhitespace, format: 'cjs', banner: '"use strict";', supported: { 'dynamic-import': false }
  }
  const files = await Promise.all(outputFiles.map(async ({ path, text }) => {
    // The loader wraps each chunk in a function, which cannot begin with a shebang.
    const { code } = await transform(text.replace(/^#!.*/, ''), toCommonJs)
    return [relative(DIST, path), code] as const
  }))
  const loader = readFileSync(join(EMBEDDED, 'loader.cjs'), 'utf8')
  return { files: new Map([...files, [ENTRY_POINT, loader]]), metafile }
}

/** Lists the chunks of some source files, and all that those import statically, by their paths in `dist/`. */
export function listImportedChunks ({ outputs }: Metafile, sources: readonly string[]): string[] {
  const paths = new Set(Object.keys(outputs).filter(path => sources.includes(outputs[path]?.entryPoint ?? '')))
  if (paths.size !== sources.length) throw new Error(`not each of these has a chunk: ${sources.join(', ')}`)
  for (const path of paths) {
    for (const { path: imported, kind, external } of outputs[path]?.imports ?? []) {
      if (kind === 'import-statement' && external !== true) paths.add(imported)
    }
  }
  return [...paths].map(path => relative(DIST, join(ROOT, path)))
}

/** Builds `dist/lockkeeper.js` and `dist/LICENSES`. */
export async function bundle (): Promise<void> {
  const { files, metafile } = await bundleChunks()
  writeIfChanged(join(DIST, 'package.json'), Buffer.from('{ "type": "commonjs" }\n'), 0o644)
  for (const [path, code] of files) writeIfChanged(join(DIST, path), Buffer.from(code), 0o755)
  writeIfChanged(join(DIST, 'LICENSES'), Buffer.from(formatLicenses(listPackages(metafile))), 0o644)
}

/** Builds the CLI as one CommonJS file. It starts more slowly than the chunks, because Node parses all of it. */
export async function bundleSingleFile (): Promise<string> {
  const { outputFiles: [file] } = await build({ ...options, entryPoints: ['src/cli/main.ts'], format: 'cjs' })
  return file?.text ?? ''
}

interface Package {
  readonly name: string
  readonly version: string
  /** An SPDX expression. */
  readonly license: string
  readonly licenseTexts: readonly string[]
}

/** Lists the packages whose code or assets are in a bundle. */
export function listPackages ({ inputs }: Metafile): Package[] {
  const folders = Object.keys(inputs).flatMap(file => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? [])
  const packages = [...folders, 'node_modules/@fastify/swagger-ui'].sort().map(folder => {
    const read = (file: string): string => readFileSync(join(ROOT, folder, file), 'utf8').trim()
    const { name, version, license } = JSON.parse(read('package.json')) as Package
    const licenseTexts = readdirSync(join(ROOT, folder))
      .filter(file => /^(licen[cs]e|notice|copying)/i.test(file)).map(read)
    return { name, version, license, licenseTexts }
  })
  // One version may be installed in several places.
  return [...new Map(packages.map(pkg => [`${pkg.name} ${pkg.version}`, pkg])).values()]
}

/** Concatenates the license and notice files of the bundled packages. */
export function formatLicenses (packages: readonly Package[]): string {
  return packages
    .map(pkg => [`${pkg.name} ${pkg.version} (${pkg.license})`, ...pkg.licenseTexts].join('\n\n'))
    .join(`\n\n${'='.repeat(80)}\n\n`) + '\n'
}

/**
 * Writes atomically, because a running server may load a chunk at any time. Old chunks are kept for the same reason.
 */
export function writeIfChanged (path: string, contents: Buffer, mode: number): void {
  try {
    if (readFileSync(path).equals(contents)) return
  } catch {
    mkdirSync(dirname(path), { recursive: true })
  }
  writeFileAtomicSync(path, contents, { mode })
}
