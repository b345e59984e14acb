/** Runs the integration, standalone and fault tests on each supported etcd version. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import t from 'tap'
import { buildEtcd } from '../support/etcd-releases.ts'

// Drop tap's variables: a test filter meant for this file would match nothing in the nested run.
const childEnv = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TAP')))

for (const version of ['3.4.23', '3.5.16', '3.5.33', '3.6', '3.7']) {
  t.test(`etcd ${version}`, async t => {
    const binary = await buildEtcd(version)
    t.comment(binary)
    const tests = [
      'test/integration', 'test/long/commands', 'test/long/nodes/standalone.test.ts',
      'test/long/admission/faults.test.ts'
    ]
    const child = spawn('npx', ['tap', '--reporter=tap', '--timeout=1200', '--jobs=1', ...tests], {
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
