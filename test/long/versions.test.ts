/** Runs the integration, standalone and fault tests on each supported etcd version, in about 8 minutes each. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import t from 'tap'
import { fetchDebian } from '../../scripts/fetch-etcd.ts'
import { buildEtcd, VERSIONS_DIR } from '../support/etcd-releases.ts'

// Drop tap's variables: a test filter meant for this file would match nothing in the nested run.
const childEnv = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TAP')))

const releases = [
  { name: 'etcd 3.4.23 (Debian bookworm)', fetch: () => fetchDebian(VERSIONS_DIR, 'bookworm') },
  ...['3.5.16', '3.5.33', '3.6', '3.7'].map(version => ({ name: `etcd ${version}`, fetch: () => buildEtcd(version) }))
]

for (const { name, fetch } of releases) {
  t.test(name, async t => {
    const binary = await fetch()
    t.comment(binary)
    const tests = ['test/integration/*.test.ts', 'test/long/standalone.test.ts', 'test/long/faults.test.ts']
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
