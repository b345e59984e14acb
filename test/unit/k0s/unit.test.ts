import t from 'tap'
import {
  expandVariables, isJoinApiEnabled, parseLoadedCommand, readK0sUnit, setJoinApiEnabled
} from '../../../src/k0s/unit.ts'
import { K0S_GUARD_DROP_IN } from '../../../src/platforms/systemd/assets.ts'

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

t.test('a unit is guarded unless the drop-in is missing, or a later one resets it', async t => {
  const cases: Array<[Record<string, string>, boolean]> = [
    [{ 'a.conf': 'ExecStartPre=/bin/true\n' }, false],
    [{ 'a.conf': 'ExecStartPre=\n', 'b.conf': K0S_GUARD_DROP_IN }, true],
    [{ 'b.conf': K0S_GUARD_DROP_IN, 'c.conf': 'ExecStartPre=\n' }, false]
  ]
  for (const [dropIns, isGuarded] of cases) {
    const directory = t.testdir({ 'k0scontroller.service': 'ExecStart=k0s\n', 'k0scontroller.service.d': dropIns })
    t.equal((await readK0sUnit([directory]))?.isGuarded, isGuarded)
  }
})

t.test('expands variables as systemd does', async t => {
  const environment = { FLAGS: '--debug  "-c" /a', DIR: '/my dir' }
  t.same(
    expandVariables(['$FLAGS', '--data-dir=${DIR}', '$UNSET', 'a$DIR'], environment),
    ['--debug', '-c', '/a', '--data-dir=/my dir', 'a$DIR']
  )
})

t.test('the command that systemd has loaded outranks an edited unit', async t => {
  const property = (line: string): string => `{ path=/k0s ; argv[]=${line} ; ignore_errors=no ; pid=0 ; status=0/0 }`
  t.same(parseLoadedCommand(property('/k0s -c /a'), ['/k0s']), ['/k0s', '-c', '/a'])
  t.same(parseLoadedCommand(property('/k0s -c /my dir'), ['/k0s', '-c', '/my dir']), ['/k0s', '-c', '/my dir'])
})
