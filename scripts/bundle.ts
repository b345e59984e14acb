/** Bundles the sources and their dependencies with esbuild. The tests run the same bundles that are shipped. */
import { build } from 'esbuild'
import type { BuildOptions, Metafile, Plugin } from 'esbuild'
import { mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import protobuf from 'protobufjs'
import { sync as writeFileAtomicSync } from 'write-file-atomic'

const ROOT = join(import.meta.dirname, '..')

/** Inlines the files that the sources read from disk at run time. */
const inlineAssets: Plugin = {
  name: 'inline-assets',
  setup (builder) {
    // These modules only read files or export JSON constants, so they can be evaluated at build time.
    builder.onLoad({ filter: /\/src\/(.+\/assets|lib\/version)\.ts$/ }, async ({ path }) => {
      const values = Object.entries(await import(path) as Record<string, unknown>)
      return { contents: values.map(([name, value]) => `export const ${name} = ${JSON.stringify(value)}`).join('\n') }
    })
    builder.onLoad({ filter: /\/etcd3\/lib\/connection-pool\.js$/ }, async ({ path }) => {
      const proto = await new protobuf.Root().load(join(path, '../../proto/rpc.proto'), { keepCase: true })
      const text = readFileSync(path, 'utf8')
      const loadCall = 'loadSync)(`${__dirname}/../proto/rpc.proto`'
      if (!text.includes(loadCall)) throw new Error('cannot inline rpc.proto: etcd3 has changed how it loads the file')
      return { contents: text.replace(loadCall, () => `fromJSON)(${JSON.stringify(proto.toJSON())}`) }
    })
  }
}

const options = {
  absWorkingDir: ROOT,
  write: false,
  bundle: true,
  platform: 'node',
  target: 'node20',
  // Identifiers are not minified, to keep stack traces readable.
  minifySyntax: true,
  legalComments: 'none',
  plugins: [inlineAssets],
  metafile: true,
  logLevel: 'warning'
} satisfies BuildOptions

/** Builds `dist/lockkeeper.js` and `dist/LICENSES`. */
export async function bundle (): Promise<void> {
  const { metafile, outputFiles } = await build({
    ...options,
    entryPoints: { lockkeeper: 'src/cli/main.ts' },
    outdir: 'dist',
    chunkNames: 'chunks/[name]-[hash]',
    // Each command loads only the chunks that it needs.
    splitting: true,
    format: 'esm',
    // Define the globals that bundled CommonJS modules expect.
    banner: {
      js: 'import { createRequire as requireFor } from "node:module"; const require = requireFor(import.meta.url); ' +
        'const { dirname: __dirname, filename: __filename } = import.meta;'
    }
  })
  for (const { path, contents } of outputFiles) writeIfChanged(path, Buffer.from(contents), 0o755)
  writeIfChanged(join(ROOT, 'dist', 'LICENSES'), Buffer.from(formatLicenses(listPackages(metafile))), 0o644)
}

/** Builds the CLI as one CommonJS file, as single executables require. Returns the code and the bundled packages. */
export async function bundleSingleFile (): Promise<{ readonly code: string, readonly packages: readonly Package[] }> {
  const { metafile, outputFiles: [file] } = await build({
    ...options,
    entryPoints: ['src/cli/main.ts'],
    format: 'cjs',
    // Reduces the size by a third without renaming identifiers.
    minifyWhitespace: true
  })
  return { code: file?.text ?? '', packages: listPackages(metafile) }
}

interface Package {
  readonly name: string
  readonly version: string
  /** An SPDX expression. */
  readonly license: string
  readonly licenseTexts: readonly string[]
}

function listPackages ({ inputs }: Metafile): Package[] {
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
function writeIfChanged (path: string, contents: Buffer, mode: number): void {
  try {
    if (readFileSync(path).equals(contents)) return
  } catch {
    mkdirSync(dirname(path), { recursive: true })
  }
  writeFileAtomicSync(path, contents, { mode })
}
