import t from 'tap'
import { parseUnitSettings, renderUnit, SERVICES } from '../../../src/install/units.ts'
import type { UnitRole, UnitSpec } from '../../../src/install/units.ts'

function render (role: UnitRole, spec: Partial<UnitSpec> = {}): string {
  return renderUnit({ role, program: ['/bin/lockkeeper'], args: [], dataDir: SERVICES[role].dataDir, ...spec }).text
}

t.test('renders the program and options into a unit, and parses the settings back', async t => {
  const args = ['--peer-cidr=10.0.0.0/8', '--config=/etc/my files/100%.yaml']
  const server = render('server', { args })
  t.match(server, /^ExecStart=\S+ serve --peer-cidr=\S+ "--config=\/etc\/my files\/100%%.yaml"$/m)
  t.same(parseUnitSettings('server', server), { args, etcdBinary: undefined })
  const program = ['/usr/bin/node', '/usr/lib/node_modules/lockkeeper/dist/lockkeeper.js']
  t.same(parseUnitSettings('server', render('server', { program }))?.args, [])
  const settings = { args: ['--name=m2'], etcdBinary: '/opt/etcd' }
  const member = render('member', { program, ...settings })
  t.match(member, /^ExecCondition=\+\/usr\/bin\/node \S+ install check-unit %n$/m)
  t.match(member, /^ExecStartPre=.*lockkeeper.js join .* --name=m2$/m)
  t.match(member, /^ExecStart=.* \/opt\/etcd$/m)
  t.same(parseUnitSettings('member', member), settings)
})

t.test('runs only an attached server as root, limited to CAP_DAC_READ_SEARCH', async t => {
  for (const attachedTo of ['k0s', 'etcd'] as const) {
    t.match(render('server', { attachedTo }), /^User=root$[^]*^CapabilityBoundingSet=CAP_DAC_READ_SEARCH$/m)
  }
  t.match(render('server'), /^User=lockkeeper$[^]*^CapabilityBoundingSet=$/m)
})

t.test('leaves the listen address to k0s', async t => {
  t.match(render('server', { attachedTo: 'etcd' }), 'LOCKKEEPER_LISTEN')
  t.notMatch(render('server', { attachedTo: 'k0s' }), 'LOCKKEEPER_LISTEN')
})

t.test('requires the mount of a relocated data directory, and does not use StateDirectory=', async t => {
  const unit = render('member', { dataDir: '/srv/my etcd' })
  t.match(unit, /^RequiresMountsFor="\/srv\/my etcd"$[^]*^\[Service\]$[^]*^ReadWritePaths="\/srv\/my etcd"$/m)
  t.notMatch(unit, /^StateDirectory/m)
})

t.test('changes the unit only if a restart trigger changes', async t => {
  t.equal(render('server', { restartTriggers: ['a'] }), render('server', { restartTriggers: ['a'] }))
  t.not(render('server', { restartTriggers: ['a'] }), render('server', { restartTriggers: ['b'] }))
})

t.test('returns no settings for a unit that does not run Lockkeeper', async t => {
  t.equal(parseUnitSettings('member', '[Service]\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n'), undefined)
  t.equal(parseUnitSettings('server', ''), undefined)
})

t.test('never makes systemd open a file in a state directory as root', async t => {
  for (const role of ['server', 'member', 'sync'] as const) {
    const lines = render(role).replaceAll('\\\n', ' ').split('\n').filter(line => line.includes('/var/lib/'))
    // A command without a prefix such as `+` runs as the service user. Only root can replace a state directory itself.
    const allowed = /^(#|Environment=|ExecStart(Pre|Post)?=-?\/|ReadWritePaths=-\/var\/lib\/etcd$)/
    t.same(lines.filter(line => !allowed.test(line)), [], role)
  }
})
