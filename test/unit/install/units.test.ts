import t from 'tap'
import { disableJoinApi, restoreJoinApi } from '../../../src/install/k0s-unit.ts'
import { parseUnitSettings, quoteCommandLine, renderUnit } from '../../../src/install/units.ts'

t.test('renders the program and options into a unit, and parses the settings back', async t => {
  const options = quoteCommandLine(['--peer-cidr=10.0.0.0/8', '--config=/etc/my files/100%.yaml'])
  const server = renderUnit('server', ['/usr/local/bin/lockkeeper'], options)
  t.match(server, /^ExecStart=\S+ serve --peer-cidr=\S+ "--config=\/etc\/my files\/100%%.yaml"$/m)
  t.same(parseUnitSettings('server', server), { options, etcdBinary: undefined })
  const program = ['/usr/bin/node', '/usr/lib/node_modules/lockkeeper/dist/lockkeeper.js']
  t.equal(parseUnitSettings('server', renderUnit('server', program, ''))?.options, '')
  const member = renderUnit('member', program, '--name=m2', '/opt/etcd')
  t.match(member, /^ExecStartPre=.*lockkeeper.js join .* --name=m2$/m)
  t.match(member, /^ExecStart=.* \/opt\/etcd$/m)
  t.match(member, /^Environment=LOCKKEEPER_ETCD_BINARY=\/opt\/etcd$/m)
  t.same(parseUnitSettings('member', member), { options: '--name=m2', etcdBinary: '/opt/etcd' })
})

t.test('runs only an attached server as root, limited to CAP_DAC_READ_SEARCH', async t => {
  const program = ['/usr/local/bin/lockkeeper']
  for (const options of ['--k0s=/var/lib/k0s', '--hold=5s --etcd-endpoints=https://10.0.0.1:2379']) {
    t.match(renderUnit('server', program, options), /^User=root$[^]*^CapabilityBoundingSet=CAP_DAC_READ_SEARCH$/m)
  }
  t.match(renderUnit('server', program, '--hold=5s'), /^User=lockkeeper$[^]*^CapabilityBoundingSet=$/m)
})

t.test('quotes arguments that systemd would expand or split', async t => {
  t.equal(quoteCommandLine(['$HOME', '%h', 'a b', 'a"b', "a'b", 'a\\b', 'a;', '']),
    '$$HOME %%h "a b" "a\\"b" "a\'b" "a\\\\b" "a;" ""')
})

t.test('returns no settings for a unit that does not run Lockkeeper', async t => {
  t.equal(parseUnitSettings('member', '[Service]\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n'), undefined)
  t.equal(parseUnitSettings('server', ''), undefined)
})

t.test('disables and restores the k0s join API for each ExecStart syntax', async t => {
  const flag = '--disable-components=control-api'
  const units = {
    '[Service]\nExecStart=/usr/local/bin/k0s controller --enable-worker\n': `k0s controller ${flag} --enable-worker`,
    '[Service]\nExecStart=/usr/local/bin/k0s controller\n': `k0s controller ${flag}\n`,
    '[Service]\nExecStart=/usr/local/bin/k0s controller \\\n  --data-dir=/d\n': `${flag} \\\n  --data-dir=/d`,
    '[Service]\nExecStart=\nExecStart=/usr/bin/k0s "controller" "--debug"\n': `k0s "controller" ${flag} "--debug"`
  }
  for (const [unit, command] of Object.entries(units)) {
    const disabled = disableJoinApi(unit, unit) ?? ''
    t.ok(disabled.includes(command), disabled)
    t.equal(disableJoinApi(disabled, disabled), disabled)
    t.equal(restoreJoinApi(disabled), unit)
  }
})

t.test('preserves a --disable-components flag that the operator set', async t => {
  const unit = 'ExecStart=/usr/local/bin/k0s controller --disable-components=metrics-server,control-api\n'
  t.equal(disableJoinApi(unit, unit), unit)
  t.equal(restoreJoinApi(unit), unit)
})

t.test('does not edit the k0s unit if a drop-in overrides ExecStart', async t => {
  const unit = 'ExecStart=/usr/local/bin/k0s controller\n'
  t.equal(disableJoinApi(unit, `${unit}ExecStart=\nExecStart=/usr/local/bin/k0s controller --debug\n`), undefined)
})

t.test('never makes systemd open a file in a state directory as root', async t => {
  for (const role of ['server', 'member'] as const) {
    const lines = renderUnit(role, ['/bin/lockkeeper'], '').split('\n').filter(line => line.includes('/var/lib/'))
    // A command without a prefix such as `+` runs as the service user.
    t.same(lines.filter(line => !/^(#|Environment=|ExecStart(Pre)?=\/)/.test(line)), [], role)
  }
})
