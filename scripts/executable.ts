/**
 * `npm run executable [x64|arm64…]` builds `release/lockkeeper-linux-ARCH`, a Node single executable application (SEA)
 * that needs only glibc 2.28, libstdc++ and libgcc. The build is reproducible.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { bundleChunks, EMBEDDED, ENTRY_POINT, formatLicenses, listImportedChunks, listPackages } from './bundle.ts'
import { strip } from './strip.ts'

/** The embedded Node release, downloaded from npm and pinned by checksum. */
const NODE = {
  version: '24.24.0',
  integrity: {
    x64: 'sha512-xYN4A7XAcYxmqIBttSk7fqc+bJzsZoID7vOkRt0Q15P21Sjc9NdoOQWk94YYs8LQNaCUhN7P0Kz0quC7Q6+/TA==',
    arm64: 'sha512-pxQg6NSyNSbDkc/kp1M+AiVWL5piml+GwA7qVlho/cwdJ/7EHbxWGlyM4rnaDtsSN6opRIRQb3mt0tzoslDotQ=='
  }
}
type Architecture = keyof typeof NODE.integrity

const RELEASE = join(import.meta.dirname, '..', 'release')
const POSTJECT = join(import.meta.dirname, '..', 'node_modules', 'postject', 'dist', 'cli.js')

/** Marks the binary as a SEA: https://nodejs.org/docs/latest-v24.x/api/single-executable-applications.html */
const FUSE = 'NODE_SEA_FUSE_fce680ab2cc467b6e072b8b5df1996b2'

const SEA_CONFIG = {
  main: ENTRY_POINT,
  output: 'blob',
  disableExperimentalSEAWarning: true,
  // Node's own cache covers only the main script, and is not reproducible.
  useCodeCache: false,
  // Ignore NODE_OPTIONS, which is meant for other programs on the host.
  execArgvExtension: 'none',
  // Node 20's default. Under load, Node 24 would grow its young generation far beyond it. With most other flags, V8
  // would reject the bytecode of Node's own modules.
  execArgv: ['--max-semi-space-size=16']
}

/** The short commands that scripts run most often. Without bytecode, they spend a quarter of their time compiling. */
const PRECOMPILED = [
  'main.ts', 'environment.ts', 'target.ts', 'commands/status.ts', 'commands/member.ts', 'commands/token.ts'
].map(file => `src/cli/${file}`)
/** Only a Node of the same architecture can produce the bytecode, and releases are built on this one. */
const PRECOMPILED_ARCHITECTURE = 'x64'

/** Downloads and verifies Node, and returns the directory with its binary and license. */
export function fetchNode (architecture: Architecture, directory: string): string {
  const name = `node-linux-${architecture}`
  console.error(`Fetching ${name} ${NODE.version}`)
  // --force allows a package for another architecture.
  const args = ['install', `--prefix=${directory}`, '--force', '--ignore-scripts', `${name}@${NODE.version}`]
  execFileSync('npm', args, { stdio: 'pipe' })
  const lock = readFileSync(join(directory, 'package-lock.json'), 'utf8')
  const { packages } = JSON.parse(lock) as { packages: Record<string, { integrity: string }> }
  const folder = `node_modules/${name}`
  const checksum = packages[folder]?.integrity
  if (checksum !== NODE.integrity[architecture]) throw new Error(`checksum mismatch for ${name}: got ${checksum}`)
  return join(directory, folder)
}

function writeFiles (files: ReadonlyMap<string, string>, directory: string): void {
  for (const [path, code] of files) {
    mkdirSync(dirname(join(directory, path)), { recursive: true })
    writeFileSync(join(directory, path), code)
  }
}

/** Compiles chunks to bytecode, and returns the paths of the results. The fixed seed makes those reproducible. */
function precompile (node: string, paths: readonly string[], directory: string): string[] {
  const args = [...SEA_CONFIG.execArgv, '--random-seed=1', join(EMBEDDED, 'code-cache.cjs'), ...paths]
  execFileSync(node, args, { cwd: directory, env: {}, stdio: 'pipe' })
  return paths.map(path => `${path}.cache`)
}

/** Packs the main script and the assets, and returns the blob's path. Relative paths keep it reproducible. */
function writeBlob (node: string, paths: readonly string[], directory: string): string {
  const assets = Object.fromEntries(paths.toSorted().map(path => [path, path]))
  writeFileSync(join(directory, 'sea.json'), JSON.stringify({ ...SEA_CONFIG, assets }))
  execFileSync(node, ['--experimental-sea-config', 'sea.json'], { cwd: directory, stdio: 'pipe' })
  return join(directory, SEA_CONFIG.output)
}

/** Returns a CycloneDX component for the software bill of materials. */
function toSbomComponent ({ name, version, license }: Record<'name' | 'version' | 'license', string>): object {
  const purl = name === 'node' ? `pkg:github/nodejs/node@v${version}` : `pkg:npm/${name.replace('@', '%40')}@${version}`
  return { 'type': 'library', name, version, purl, 'bom-ref': purl, 'licenses': [{ expression: license }] }
}

async function main (): Promise<void> {
  const supported = Object.keys(NODE.integrity) as Architecture[]
  const requested = process.argv.slice(2)
  const unknown = requested.find(name => !supported.some(known => known === name))
  if (unknown !== undefined) throw new Error(`unsupported architecture ${unknown}. Use ${supported.join(' or ')}`)
  const directory = mkdtempSync(join(tmpdir(), 'lockkeeper-executable-'))
  try {
    const { files, metafile } = await bundleChunks()
    const packages = listPackages(metafile)
    writeFiles(files, directory)
    // The blob must be generated by the embedded Node version, but for any architecture.
    const hostNode = fetchNode(process.arch as Architecture, directory)
    const hostBinary = join(hostNode, 'bin/node')

    mkdirSync(RELEASE, { recursive: true })
    const checksums: string[] = []
    for (const architecture of requested.length === 0 ? supported : requested as Architecture[]) {
      const node = architecture === process.arch ? hostNode : fetchNode(architecture, directory)
      const canPrecompile = architecture === PRECOMPILED_ARCHITECTURE && architecture === process.arch
      const caches = canPrecompile ? precompile(hostBinary, listImportedChunks(metafile, PRECOMPILED), directory) : []
      const blob = writeBlob(hostBinary, [...files.keys(), ...caches], directory)
      const name = `lockkeeper-linux-${architecture}`
      const file = join(RELEASE, `.${name}`)
      writeFileSync(file, strip(readFileSync(join(node, 'bin/node'))), { mode: 0o755 })
      const args = [POSTJECT, file, 'NODE_SEA_BLOB', blob, `--sentinel-fuse=${FUSE}`]
      execFileSync(process.execPath, args, { stdio: 'pipe' })
      checksums.push(`${createHash('sha256').update(readFileSync(file)).digest('hex')}  ${name}\n`)
      // A running executable cannot be overwritten in place.
      renameSync(file, join(RELEASE, name))
      console.error(`Built release/${name}`)
    }
    writeFileSync(join(RELEASE, 'SHA256SUMS'), checksums.join(''))
    const nodeLicense = readFileSync(join(hostNode, 'LICENSE'), 'utf8')
    writeFileSync(join(RELEASE, 'LICENSES'), `${nodeLicense}\n${formatLicenses(packages)}`)
    const components = [{ name: 'node', version: NODE.version, license: 'MIT' }, ...packages].map(toSbomComponent)
    const sbom = { bomFormat: 'CycloneDX', specVersion: '1.6', version: 1, components }
    writeFileSync(join(RELEASE, 'sbom.cdx.json'), `${JSON.stringify(sbom, undefined, 2)}\n`)
  } finally {
    rmSync(directory, { recursive: true })
  }
}

if (process.argv[1] === import.meta.filename) await main()
