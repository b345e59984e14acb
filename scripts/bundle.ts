/** Makes what is run, tested and shipped: `dist/lockkeeper.js` and `dist/joiner.js`, with their dependencies inside. */
import { build } from 'esbuild'
import type { BuildOptions, Metafile, Plugin } from 'esbuild'
import { mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import protobuf from 'protobufjs'
import { sync as writeFileAtomicSync } from 'write-file-atomic'

const ROOT = join(import.meta.dirname, '..')

/** Puts the files inside that the code reads from disk. */
const filesInside: Plugin = {
  name: 'files-inside',
  setup (building) {
    // These modules do nothing but read files, so their values can stand in their place.
    building.onLoad({ filter: /\/src\/(.+\/assets|lib\/version)\.ts$/ }, async ({ path }) => {
      const values = Object.entries(await import(path) as Record<string, string>)
      return { contents: values.map(([name, value]) => `export const ${name} = ${JSON.stringify(value)}`).join('\n') }
    })
    building.onLoad({ filter: /\/etcd3\/lib\/connection-pool\.js$/ }, async ({ path }) => {
      const proto = await new protobuf.Root().load(join(path, '../../proto/rpc.proto'), { keepCase: true })
      const text = readFileSync(path, 'utf8')
      const reading = 'loadSync)(`${__dirname}/../proto/rpc.proto`'
      if (!text.includes(reading)) throw new Error('etcd3 does not read its protocol as it used to')
      return { contents: text.replace(reading, () => `fromJSON)(${JSON.stringify(proto.toJSON())}`) }
    })
  }
}

const options = {
  absWorkingDir: ROOT,
  write: false,
  bundle: true,
  platform: 'node',
  target: 'node20',
  // Names stay as they are, for stack traces.
  minifySyntax: true,
  legalComments: 'none',
  plugins: [filesInside],
  metafile: true,
  logLevel: 'warning'
} satisfies BuildOptions

export async function bundle (): Promise<void> {
  const { metafile, outputFiles } = await build({
    ...options,
    entryPoints: { lockkeeper: 'src/cli/main.ts', joiner: 'src/member/index.ts' },
    outdir: 'dist',
    chunkNames: 'chunks/[name]-[hash]',
    // What a command does not need is not loaded.
    splitting: true,
    format: 'esm',
    // What CommonJS modules expect to have.
    banner: {
      js: 'import { createRequire as requireFor } from "node:module"; const require = requireFor(import.meta.url); ' +
        'const { dirname: __dirname, filename: __filename } = import.meta;'
    }
  })
  for (const { path, contents } of outputFiles) write(path, Buffer.from(contents), 0o755)
  write(join(ROOT, 'dist', 'LICENSES'), Buffer.from(licencesOf(packagesIn(metafile))), 0o644)
}

/** @returns the command line as one CommonJS file, which Node can have inside, and what is in it */
export async function bundleOneFile (): Promise<{ readonly code: string, readonly packages: readonly Package[] }> {
  const { metafile, outputFiles: [file] } = await build({
    ...options,
    entryPoints: ['src/cli/main.ts'],
    format: 'cjs',
    // A third less. Names stay.
    minifyWhitespace: true
  })
  return { code: file?.text ?? '', packages: packagesIn(metafile) }
}

interface Package {
  readonly name: string
  readonly version: string
  /** An SPDX expression. */
  readonly license: string
  readonly texts: readonly string[]
}

function packagesIn ({ inputs }: Metafile): Package[] {
  const folders = Object.keys(inputs).flatMap(file => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? [])
  const packages = [...folders, 'node_modules/@fastify/swagger-ui'].sort().map(folder => {
    const read = (file: string): string => readFileSync(join(ROOT, folder, file), 'utf8').trim()
    const { name, version, license } = JSON.parse(read('package.json')) as Package
    const texts = readdirSync(join(ROOT, folder)).filter(file => /^(licen[cs]e|notice|copying)/i.test(file)).map(read)
    return { name, version, license, texts }
  })
  // One version may be installed in several places.
  return [...new Map(packages.map(each => [`${each.name} ${each.version}`, each])).values()]
}

/** What the authors of the packages inside ask to be passed on. */
export function licencesOf (packages: readonly Package[]): string {
  return packages.map(({ name, version, license, texts }) => [`${name} ${version} (${license})`, ...texts].join('\n\n'))
    .join(`\n\n${'='.repeat(80)}\n\n`) + '\n'
}

/** A server that runs from these files may load one of them at this moment, or a chunk of the last build later. */
function write (path: string, contents: Buffer, mode: number): void {
  try {
    if (readFileSync(path).equals(contents)) return
  } catch {
    mkdirSync(dirname(path), { recursive: true })
  }
  writeFileAtomicSync(path, contents, { mode })
}
