/** Runs the integration and fault tests against each supported etcd version. Takes about 8 minutes per version. */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { addToCache, fetchDebian, withTempDir } from '../../scripts/fetch-etcd.ts'
import { cacheRoot } from '../../src/etcd/process/binary.ts'

// Drop tap's variables: a test filter meant for this file would match nothing in the nested run.
const childEnv = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TAP')))
const cacheDir = join(cacheRoot(), 'versions')
const skip = spawnSync('go', ['version']).status === 0 ? false : 'building etcd requires Go'

/** `go install` rejects etcd's own main package because its go.mod has `replace` directives. */
const MAIN_SOURCE = `package main
import ("os"; "go.etcd.io/etcd/server/v3/etcdmain")
func main() { etcdmain.Main(os.Args) }
`

/**
 * Builds etcd from its Go module and returns the path of the binary.
 * @param version an exact version (`3.5.33`), or a minor version (`3.6`) for its latest patch release
 */
async function buildEtcd (version: string): Promise<string> {
  return await withTempDir(async directory => {
    const env = { ...process.env, CGO_ENABLED: '0' }
    const go = (...args: string[]): unknown => execFileSync('go', args, { cwd: directory, env, stdio: 'pipe' })
    writeFileSync(join(directory, 'main.go'), MAIN_SOURCE)
    go('mod', 'init', 'etcd')
    go('get', `go.etcd.io/etcd/server/v3@v${version}`)
    go('mod', 'tidy')
    go('build', '-trimpath', '-o=built', '.')
    return await addToCache(cacheDir, join(directory, 'built'))
  })
}

const releases = [
  { name: 'etcd 3.4.23 (Debian bookworm)', skip: false, fetch: () => fetchDebian(cacheDir, 'bookworm') },
  ...['3.5.16', '3.5.33', '3.6', '3.7'].map(version =>
    ({ name: `etcd ${version}`, skip, fetch: () => buildEtcd(version) }))
]

for (const { name, skip, fetch } of releases) {
  t.test(name, { skip }, async t => {
    const binary = await fetch()
    t.comment(binary)
    const tests = ['test/integration/*.test.ts', 'test/long/faults.test.ts']
    const child = spawn('npx', ['tap', '--reporter=tap', '--timeout=3600', '--jobs=1', ...tests], {
      env: { ...childEnv, LOCKKEEPER_ETCD_BINARY: binary },
      stdio: ['ignore', 'pipe', 'inherit']
    })
    let output = ''
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => { output += chunk })
    const [code] = await once(child, 'close') as [number]
    for (const line of output.split('\n').filter(text => /^ *not ok|^# \{/.test(text))) t.comment(line.trim())
    t.equal(code, 0, `all tests pass with ${binary}`)
  })
}
