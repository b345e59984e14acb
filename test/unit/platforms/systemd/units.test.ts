import t from 'tap'
import {
  checksumPath, configPath, formatDropIn, SERVICES, UNIT_TEXTS
} from '../../../../src/platforms/systemd/units.ts'

const ROLES = ['server', 'member', 'sync'] as const

t.test('a default installation needs no drop-in', async t => {
  for (const role of ROLES) t.equal(formatDropIn({ role, dataDir: SERVICES[role].dataDir }), undefined, role)
})

t.test('the units read the files that the installer writes', async t => {
  for (const role of ROLES) t.match(UNIT_TEXTS[role].unit, `\nEnvironmentFile=-${checksumPath(role)}\n`)
  for (const role of ['server', 'member'] as const) t.match(UNIT_TEXTS[role].unit, ` --config=${configPath(role)}`)
})

t.test('runs only an attached server as root, limited to reading files and etcd\'s process', async t => {
  t.match(formatDropIn({ role: 'server', dataDir: SERVICES.server.dataDir, isAttached: true }),
    /^User=root$[^]*^CapabilityBoundingSet=CAP_DAC_READ_SEARCH CAP_SYS_PTRACE$/m)
  t.match(formatDropIn({ role: 'server', dataDir: SERVICES.server.dataDir, isAttached: true, isK0s: true }),
    /^CapabilityBoundingSet=~CAP_SYS_PTRACE$/m)
  t.match(UNIT_TEXTS.server.unit, /^User=lockkeeper$[^]*^CapabilityBoundingSet=$/m)
  t.notMatch(formatDropIn({ role: 'server', dataDir: '/srv/lockkeeper' }), 'User=')
})

t.test('limits the server\'s memory, and has the kernel kill it before etcd', async t => {
  t.match(UNIT_TEXTS.server.unit, /^MemoryMax=1G$/m)
  t.match(UNIT_TEXTS.server.unit, /^MemorySwapMax=0$/m)
  t.match(UNIT_TEXTS.server.unit, /^OOMScoreAdjust=1000$/m)
})

t.test('leaves the listen address to the config file and to k0s', async t => {
  t.notMatch(UNIT_TEXTS.server.unit, /LOCKKEEPER_LISTEN=|--listen/)
})

t.test('requires the mount of a relocated data directory, and does not use StateDirectory=', async t => {
  const dropIn = formatDropIn({ role: 'member', dataDir: '/srv/my etcd' })
  t.match(dropIn, /^RequiresMountsFor="\/srv\/my etcd"$[^]*^\[Service\]$[^]*^ReadWritePaths="\/srv\/my etcd"$/m)
  t.match(dropIn, /^StateDirectory=$/m)
})

t.test('only a server on a k0s controller can write the guard\'s records, and read a token in /root', async t => {
  const spec = { role: 'server', dataDir: '/var/lib/lockkeeper', isAttached: true } as const
  t.match(formatDropIn({ ...spec, isK0s: true }),
    /^ReadWritePaths=$[^]*^ReadWritePaths=-\/etc\/lockkeeper\/k0s$[^]*^ProtectHome=read-only$/m)
  t.notMatch(formatDropIn(spec), /^(ReadWritePaths=.|ProtectHome)/m)
})

t.test('an attached server can write to its relocated data directory', async t => {
  t.match(formatDropIn({ role: 'server', dataDir: '/srv/data', isAttached: true }),
    /^ReadWritePaths=$[^]*^ReadWritePaths=\/srv\/data$/m)
})

t.test('never makes systemd open a file in a state directory as root', async t => {
  for (const role of ROLES) {
    const lines = UNIT_TEXTS[role].unit.replaceAll('\\\n', ' ').split('\n')
      .filter(line => /\/(var\/lib|run)\//.test(line))
    // A command without a prefix such as `+` runs as the service user. Only root can replace a state directory itself.
    const allowed = /^(#|Environment=|Exec(Start|Stop)(Pre|Post)?=-?\/|ReadWritePaths=-\/var\/lib\/etcd$)/
    // This command only searches the output of systemctl for the path.
    const isQuery = (line: string): boolean => /^ExecCondition=\+\/bin\/sh -c ' +case "\$\$\(systemctl show/.test(line)
    t.same(lines.filter(line => !allowed.test(line) && !isQuery(line)), [], role)
  }
})
