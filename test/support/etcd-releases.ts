/** Builds etcd and its tools from their Go modules, and caches them. Requires Go. */
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { addToCache, fetchDebian, withTempDir } from '../../scripts/fetch-etcd.ts'
import { cacheRoot } from '../../src/member/etcd/binary.ts'

export const VERSIONS_DIR = join(cacheRoot(), 'versions')
const TOOLS_VERSION = '3.6.17'

/** `go install` rejects etcd's own main package because its go.mod has `replace` directives. */
const ETCD_SOURCE = `package main
import ("os"; "go.etcd.io/etcd/server/v3/etcdmain")
func main() { etcdmain.Main(os.Args) }
`

const TOOLS_SOURCE = `package main
import ("os"; "path/filepath"; "github.com/spf13/cobra"
  "go.etcd.io/etcd/etcdctl/v3/ctlv3"; "go.etcd.io/etcd/etcdutl/v3/etcdutl")
func main() {
  if filepath.Base(os.Args[0]) == "etcdctl" { ctlv3.MustStart(); return }
  root := &cobra.Command{Use: "etcdutl"}
  root.PersistentFlags().StringVar(&etcdutl.OutputFormat, "write-out", "simple", "")
  root.AddCommand(etcdutl.NewSnapshotCommand())
  if root.Execute() != nil { os.Exit(1) }
}
`

function build (directory: string, source: string, modules: readonly string[], output: string): void {
  const env = { ...process.env, CGO_ENABLED: '0' }
  const go = (...args: string[]): unknown => execFileSync('go', args, { cwd: directory, env, stdio: 'pipe' })
  writeFileSync(join(directory, 'main.go'), source)
  go('mod', 'init', 'build')
  go('get', ...modules)
  go('mod', 'tidy')
  go('build', '-trimpath', `-o=${output}`, '.')
}

/**
 * Returns the path of an etcd binary.
 * @param version an exact version (`3.5.33`), or a minor version (`3.6`) for its latest patch release
 */
export async function buildEtcd (version: string): Promise<string> {
  const cached = join(VERSIONS_DIR, version, 'etcd')
  if (existsSync(cached)) return cached
  // The Go module starts at 3.5.
  if (version === '3.4.23') return await fetchDebian(VERSIONS_DIR, 'bookworm')
  return await withTempDir(async directory => {
    build(directory, ETCD_SOURCE, [`go.etcd.io/etcd/server/v3@v${version}`], 'built')
    return await addToCache(VERSIONS_DIR, join(directory, 'built'))
  })
}

/** Returns the path of a binary that acts as etcdctl or etcdutl, depending on its file name. */
export async function buildEtcdTools (): Promise<string> {
  const path = join(VERSIONS_DIR, TOOLS_VERSION, `tools-${hash('sha256', TOOLS_SOURCE).slice(0, 8)}`)
  if (existsSync(path)) return path
  mkdirSync(join(VERSIONS_DIR, TOOLS_VERSION), { recursive: true })
  const modules = ['etcdctl', 'etcdutl'].map(name => `go.etcd.io/etcd/${name}/v3@v${TOOLS_VERSION}`)
  await withTempDir(async directory => { build(directory, TOOLS_SOURCE, modules, path) })
  return path
}
