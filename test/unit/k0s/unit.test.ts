import t from 'tap'
import { isJoinApiEnabled, readK0sUnit, setJoinApiEnabled } from '../../../src/k0s/unit.ts'

const FLAG = '--disable-components=control-api'
const edit = (text: string, enabled: boolean): string | undefined => setJoinApiEnabled({ path: '', text }, enabled)

t.test('disables and restores the join API for each ExecStart syntax', async t => {
  const units = {
    'ExecStart=/usr/local/bin/k0s controller --enable-worker\n': `k0s controller ${FLAG} --enable-worker`,
    'ExecStart=/usr/local/bin/k0s controller\n': `k0s controller ${FLAG}\n`,
    'ExecStart=/usr/local/bin/k0s controller \\\n  --data-dir=/d\n': `${FLAG} \\\n  --data-dir=/d`,
    'ExecStart=\nExecStart=/usr/bin/k0s "controller" "--debug"\n': `k0s "controller" ${FLAG} "--debug"`,
    [`# ExecStart=k0s controller ${FLAG}\nExecStart=/k0s controller\n`]: `/k0s controller ${FLAG}`
  }
  for (const [unit, command] of Object.entries(units)) {
    const disabled = edit(unit, false) ?? ''
    t.ok(disabled.includes(command), disabled)
    t.equal(edit(disabled, false), disabled)
    t.equal(edit(disabled, true), unit)
  }
})

t.test('enables the join API without enabling other components', async t => {
  const flags = {
    '--disable-components=helm,control-api,coredns': '--disable-components=helm,coredns',
    '"--disable-components=control-api,helm"': '"--disable-components=helm"',
    '--disable-components "control-api" --debug': '--debug'
  }
  for (const [before, after] of Object.entries(flags)) {
    t.equal(edit(`ExecStart=k0s controller ${before}\n`, true), `ExecStart=k0s controller ${after}\n`)
  }
})

t.test('does not edit a command that runs a wrapper', async t => {
  t.equal(edit('ExecStart=/usr/local/bin/start-k0s.sh\n', false), undefined)
  t.equal(edit('ExecStart=/bin/sh -c "k0s controller --debug"\n', false), undefined)
})

t.test('reads the command from a drop-in that overrides the unit', async t => {
  const directory = t.testdir({
    'k0scontroller.service': `ExecStart=k0s controller ${FLAG}\n`,
    'k0scontroller.service.d': { 'a.conf': 'ExecStart=\nExecStart=k0s controller\n', 'b.conf': 'Nice=1\n' }
  })
  const unit = await readK0sUnit([directory])
  t.match(unit, { file: { path: /a\.conf$/ }, command: ['k0s', 'controller'] })
  t.ok(isJoinApiEnabled(unit?.command ?? []))
})
