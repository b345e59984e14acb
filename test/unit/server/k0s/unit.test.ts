import { lutimesSync, rmSync, utimesSync } from 'node:fs'
import t from 'tap'
import { K0S_GUARD_DROP_IN } from '../../../../src/platforms/systemd/assets.ts'
import { isJoinApiEnabled } from '../../../../src/server/k0s/command.ts'
import {
  expandVariables, parseLoadedCommand, parseLoadedUnit, readInstallation, readK0sUnit, setJoinApiEnabled
} from '../../../../src/server/k0s/unit.ts'

const FLAG = '--disable-components=control-api'
const HEADER = '[Service]\n'

function edit (directives: string, enabled: boolean, environment = {}): string | undefined {
  const file = { path: '', text: HEADER + directives }
  return setJoinApiEnabled({ file, environment }, enabled)?.slice(HEADER.length)
}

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
    'k0scontroller.service': `${HEADER}ExecStart=k0s controller ${FLAG}\n`,
    'k0scontroller.service.d': {
      'a.conf': `${HEADER}ExecStart=\nExecStart=k0s controller\n`,
      'b.conf': `${HEADER}Nice=1\n`,
      // systemd ignores these two.
      'c.conf': `ExecStart=\nExecStart=k0s controller ${FLAG}\n`,
      'd.conf': `${HEADER}[Unit]\nExecStart=\nExecStart=k0s controller ${FLAG}\n`
    }
  })
  const unit = await readK0sUnit([directory])
  t.match(unit, { file: { path: /a\.conf$/ }, command: ['k0s', 'controller'] })
  t.ok(isJoinApiEnabled(unit?.command ?? []))
})

t.test('a unit is guarded unless the drop-in is missing, is not the last command, or may fail', async t => {
  const cases: Array<[Record<string, string>, boolean]> = [
    [{ 'a.conf': `${HEADER}ExecStartPre=/bin/true\n` }, false],
    [{ 'a.conf': `${HEADER}ExecStartPre=\n`, 'b.conf': K0S_GUARD_DROP_IN }, true],
    [{ 'b.conf': K0S_GUARD_DROP_IN, 'c.conf': `${HEADER}ExecStartPre=\n` }, false],
    [{ 'b.conf': K0S_GUARD_DROP_IN, 'c.conf': `${HEADER}ExecStartPre=/bin/mount /var/lib/k0s\n` }, false],
    [{ 'b.conf': K0S_GUARD_DROP_IN.replace('ExecStartPre=/', 'ExecStartPre=-/') }, false]
  ]
  for (const [dropIns, isGuarded] of cases) {
    const directory = t.testdir({
      'k0scontroller.service': `${HEADER}ExecStart=k0s\n`, 'k0scontroller.service.d': dropIns
    })
    t.equal((await readK0sUnit([directory]))?.isGuarded, isGuarded)
  }
})

t.test('a variable supplies the flag only if its value has it', async t => {
  const cases: Array<[directives: string, envFile: string, isEnabled: boolean]> = [
    ['', '', true],
    ['Environment=FLAGS=--debug', '', true],
    [`Environment="FLAGS=--debug ${FLAG}"`, '', false],
    [`Environment=FLAGS=${FLAG}\nUnsetEnvironment=FLAGS`, '', true],
    [`Environment=FLAGS=${FLAG}`, 'FLAGS=--debug', true],
    ['', `# FLAGS=${FLAG}`, true],
    ['', `FLAGS="--debug \\\n  ${FLAG}"`, false]
  ]
  for (const [directives, env, isEnabled] of cases) {
    const text = `${HEADER}ExecStart=k0s controller $FLAGS\nEnvironmentFile=-${t.testdirName}/env\n${directives}\n`
    const unit = await readK0sUnit([t.testdir({ 'k0scontroller.service': text, env })])
    t.equal(isJoinApiEnabled(unit?.command ?? []), isEnabled, directives + env)
  }
})

t.test('does not claim to enable a join API that a variable disables', async t => {
  t.equal(edit('ExecStart=k0s controller $FLAGS\n', true, { FLAGS: FLAG }), undefined)
})

t.test('identifies an installation by the unit and by the link itself', async t => {
  const directory = t.testdir({
    'k0scontroller.service': '',
    'multi-user.target.wants': { 'k0scontroller.service': t.fixture('symlink', '../k0scontroller.service') }
  })
  const link = `${directory}/multi-user.target.wants/k0scontroller.service`
  utimesSync(`${directory}/k0scontroller.service`, 1, 1)
  lutimesSync(link, 2, 2)
  t.match(await readInstallation(directory), { unitTime: '00:00:01', linkTime: '00:00:02' })
  rmSync(link)
  t.equal(await readInstallation(directory), undefined)
})

t.test('expands variables as systemd does', async t => {
  const environment = { FLAGS: '--debug  "-c" /a', DIR: '/my dir' }
  t.same(
    expandVariables(['$FLAGS', '--data-dir=${DIR}', '$UNSET', 'a$DIR'], environment),
    ['--debug', '-c', '/a', '--data-dir=/my dir', 'a$DIR']
  )
})

t.test('a guard counts as loaded only if systemd shows it', async t => {
  const onDisk = { template: [], environment: { FLAGS: FLAG } }
  const start = 'ExecStart={ path=/k0s ; argv[]=/k0s controller $FLAGS ; ignore_errors=no }\n'
  const guard = 'ExecStartPre={ path=/bin/sh ; argv[]=/bin/sh -c v=$$(/opt/lockkeeper guard) ; ignore_errors=no }\n'
  t.same(parseLoadedUnit(start, onDisk), { command: ['/k0s', 'controller', FLAG], isGuarded: false })
  t.has(parseLoadedUnit(guard + start, onDisk), { isGuarded: true })
})

t.test('the command that systemd has loaded outranks an edited unit', async t => {
  const property = (line: string): string => `{ path=/k0s ; argv[]=${line} ; ignore_errors=no ; pid=0 ; status=0/0 }`
  t.same(parseLoadedCommand(property('/k0s -c /a'), ['/k0s']), ['/k0s', '-c', '/a'])
  t.same(parseLoadedCommand(property('/k0s -c /my dir'), ['/k0s', '-c', '/my dir']), ['/k0s', '-c', '/my dir'])
})
