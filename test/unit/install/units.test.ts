import t from 'tap'
import { restoreJoinApi, disableJoinApi } from '../../../src/install/k0s-unit.ts'
import { quoteCommandLine, parseUnitSettings, renderUnit } from '../../../src/install/units.ts'

t.test('a unit runs the installed program with the given options, and tells them later', async t => {
  const options = quoteCommandLine(['--peer-cidr=10.0.0.0/8', '--config=/etc/my files/100%.yaml'])
  const server = renderUnit('server', ['/usr/local/bin/lockkeeper'], options)
  t.match(server, /^ExecStart=\S+ serve --peer-cidr=\S+ "--config=\/etc\/my files\/100%%.yaml"$/m)
  t.same(parseUnitSettings('server', server), { options, etcd: undefined })
  const program = ['/usr/bin/node', '/usr/lib/node_modules/lockkeeper/dist/lockkeeper.js']
  t.equal(parseUnitSettings('server', renderUnit('server', program, ''))?.options, '')
  const member = renderUnit('member', program, '--name=m2', '/opt/etcd')
  t.match(member, /^ExecStartPre=.*lockkeeper.js join .* --name=m2$/m)
  t.match(member, /^ExecStart=.* \/opt\/etcd$/m)
  t.match(member, /^Environment=LOCKKEEPER_ETCD_BINARY=\/opt\/etcd$/m)
  t.same(parseUnitSettings('member', member), { options: '--name=m2', etcd: '/opt/etcd' })
})

t.test('only a server of another program\'s etcd runs as root, which can read keys and change nothing', async t => {
  const program = ['/usr/local/bin/lockkeeper']
  for (const options of ['--k0s=/var/lib/k0s', '--hold=5s --etcd-endpoints=https://10.0.0.1:2379']) {
    t.match(renderUnit('server', program, options), /^User=root$[^]*^CapabilityBoundingSet=CAP_DAC_READ_SEARCH$/m)
  }
  t.match(renderUnit('server', program, '--hold=5s'), /^User=lockkeeper$[^]*^CapabilityBoundingSet=$/m)
})

t.test('what systemd would expand or split reaches the program as it was given', async t => {
  t.equal(quoteCommandLine(['$HOME', '%h', 'a b', 'a"b', "a'b", 'a\\b', 'a;', '']),
    '$$HOME %%h "a b" "a\\"b" "a\'b" "a\\\\b" "a;" ""')
})

t.test('another program\'s service is known as such', async t => {
  t.equal(parseUnitSettings('member', '[Service]\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n'), undefined)
  t.equal(parseUnitSettings('server', ''), undefined)
})

t.test('k0s gets the flag, however its command is written, and loses it again', async t => {
  const flag = '--disable-components=control-api'
  const units = {
    '[Service]\nExecStart=/usr/local/bin/k0s controller --enable-worker\n': `k0s controller ${flag} --enable-worker`,
    '[Service]\nExecStart=/usr/local/bin/k0s controller\n': `k0s controller ${flag}\n`,
    '[Service]\nExecStart=/usr/local/bin/k0s controller \\\n  --data-dir=/d\n': `${flag} \\\n  --data-dir=/d`,
    '[Service]\nExecStart=\nExecStart=/usr/bin/k0s "controller" "--debug"\n': `k0s "controller" ${flag} "--debug"`
  }
  for (const [unit, command] of Object.entries(units)) {
    const without = disableJoinApi(unit, unit) ?? ''
    t.ok(without.includes(command), without)
    t.equal(disableJoinApi(without, without), without)
    t.equal(restoreJoinApi(without), unit)
  }
})

t.test('k0s keeps a flag that its operator has set, and a command that stands elsewhere is left alone', async t => {
  const unit = 'ExecStart=/usr/local/bin/k0s controller --disable-components=metrics-server,control-api\n'
  t.equal(disableJoinApi(unit, unit), unit)
  t.equal(restoreJoinApi(unit), unit)
  const plain = 'ExecStart=/usr/local/bin/k0s controller\n'
  t.equal(disableJoinApi(plain, `${plain}ExecStart=\nExecStart=/usr/local/bin/k0s controller --debug\n`), undefined)
})

t.test('systemd itself opens no file in a state directory', async t => {
  for (const role of ['server', 'member'] as const) {
    const lines = renderUnit(role, ['/bin/lockkeeper'], '').split('\n').filter(line => line.includes('/var/lib/'))
    // A command without a prefix such as `+` runs as the service user.
    t.same(lines.filter(line => !/^(#|Environment=|ExecStart(Pre)?=\/)/.test(line)), [], role)
  }
})
