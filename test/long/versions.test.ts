/** The integration tests and the faults on every etcd version in use: about 8 minutes for each. */
import t from 'tap'
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fetchDebian, keep, withDirectory } from '../../scripts/fetch-etcd.ts'
import { cacheRoot } from '../../src/etcd/process/binary.ts'

// Without tap's own variables: a filter that selects a test of this file would select none in the tests it runs.
const environment = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TAP')))
const cache = join(cacheRoot(), 'versions')
const skip = spawnSync('go', ['version']).status === 0 ? false : 'there is no Go on the PATH to build it'

/** etcd's own main package cannot be installed by name: its go.mod has `replace` directives. */
const MAIN = `package main
import ("os"; "go.etcd.io/etcd/server/v3/etcdmain")
func main() { etcdmain.Main(os.Args) }
`

/** Builds etcd from its Go module. @param version - `3.5.33`, or `3.6` for its newest patch version */
async function buildEtcd (version: string): Promise<string> {
  return await withDirectory(async directory => {
    const env = { ...process.env, CGO_ENABLED: '0' }
    const go = (...args: string[]): unknown => execFileSync('go', args, { cwd: directory, env, stdio: 'pipe' })
    writeFileSync(join(directory, 'main.go'), MAIN)
    go('mod', 'init', 'etcd')
    go('get', `go.etcd.io/etcd/server/v3@v${version}`)
    go('mod', 'tidy')
    go('build', '-trimpath', '-o=built', '.')
    return await keep(cache, join(directory, 'built'))
  })
}

const etcds = [
  { name: 'etcd 3.4.23 (Debian bookworm)', skip: false, fetch: () => fetchDebian(cache, 'bookworm') },
  ...['3.5.16', '3.5.33', '3.6', '3.7'].map(version =>
    ({ name: `etcd ${version}`, skip, fetch: () => buildEtcd(version) }))
]

for (const { name, skip, fetch } of etcds) {
  t.test(name, { skip }, async t => {
    const binary = await fetch()
    t.comment(binary)
    const tests = ['test/integration/*.test.ts', 'test/long/faults.test.ts']
    const run = spawn('npx', ['tap', '--reporter=tap', '--timeout=3600', '--jobs=1', ...tests], {
      env: { ...environment, LOCKKEEPER_ETCD_BINARY: binary },
      stdio: ['ignore', 'pipe', 'inherit']
    })
    let output = ''
    run.stdout.setEncoding('utf8').on('data', (chunk: string) => { output += chunk })
    const [code] = await once(run, 'close') as [number]
    for (const line of output.split('\n').filter(text => /^ *not ok|^# \{/.test(text))) t.comment(line.trim())
    t.equal(code, 0, `all pass on ${binary}`)
  })
}
