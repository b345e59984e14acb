import { Command, CommanderError } from 'commander'
import type { Option } from 'commander'
import t from 'tap'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import {
  configOption, defaultDataDir, initOptions, joinOptions, membersDir, removalTimeoutOption, runOptions, serveOptions,
  settingsFromFlags
} from '../../../src/config/options.ts'
import { toPolicy } from '../../../src/config/settings.ts'

/** A valid input for an option, its parsed value, and inputs that must be rejected. */
interface OptionCase {
  readonly text: string
  readonly value: unknown
  readonly invalid?: readonly string[]
}

const PATH_CASE: OptionCase = { text: 'some/file', value: `${process.cwd()}/some/file` }

const SERVE_CASES: Readonly<Record<string, OptionCase>> = {
  'k0s': { text: '/srv/k0s', value: '/srv/k0s' },
  'listen': { text: '[::1]:9443', value: { host: '::1', port: 9443 }, invalid: ['9443', 'host', ':70000', '[host]:1'] },
  'data-dir': PATH_CASE,
  'external-url': {
    text: 'https://join.example/',
    value: 'https://join.example',
    invalid: ['http://join.example', 'join.example', 'https://a?b']
  },
  'etcd-endpoints': {
    text: 'https://a:2379, https://b:2379/',
    value: ['https://a:2379', 'https://b:2379'],
    invalid: [',', 'a:2379', 'https://a', 'https://a:2379/path', 'https://user@a:2379']
  },
  'etcd-ca': PATH_CASE,
  'etcd-cert': PATH_CASE,
  'etcd-key': PATH_CASE,
  'etcd-username': { text: 'root', value: 'root' },
  'etcd-password-file': PATH_CASE,
  'kubeconfig': PATH_CASE,
  'pki-dir': PATH_CASE,
  'tls-cert': PATH_CASE,
  'tls-key': PATH_CASE,
  'san': {
    text: 'join.example,*.example,10.0.0.1,::1',
    value: ['join.example', '*.example', '10.0.0.1', '::1'],
    invalid: ['a b', 'a_b', 'a..']
  },
  'trust-proxy': {
    text: '10.0.0.1,fd00::/8',
    value: ['10.0.0.1', 'fd00::/8'],
    invalid: ['proxy', '10.0.0.0/33', '10.0.0.0/8/8']
  },
  'hold': { text: '0', value: 0, invalid: ['61s', '5', '-1s'] },
  'max-members': { text: '9', value: '9', invalid: ['0', '51', 'nine', '1.5'] },
  'peer-cidr': {
    text: '10.0.0.0/8,fd00::1',
    value: ['10.0.0.0/8,fd00::1'],
    invalid: ['lan', '10.0.0.0/33']
  },
  'start-timeout': { text: '1m30s', value: '1m30s', invalid: ['999ms', '25h'] },
  'replace-after': { text: '1s', value: '1s', invalid: ['0'] },
  'dead-member-timeout': { text: 'off', value: 'off', invalid: ['9s', '15', 'on'] },
  'min-voters': { text: '5', value: '5', invalid: ['0', '51'] },
  'log-level': { text: 'warn', value: 'warn', invalid: ['loud'] },
  'log-format': { text: 'json', value: 'json', invalid: ['xml'] },
  'etcd-peer-cert': PATH_CASE,
  'etcd-peer-key': PATH_CASE,
  'lock-ttl': { text: '3s', value: '3s', invalid: ['2s', '6m'] },
  'stall-timeout': { text: '24h', value: '24h', invalid: ['0'] },
  'catch-up-timeout': { text: '2h', value: '2h', invalid: ['0'] },
  'cert-ttl': { text: '60s', value: '60s', invalid: ['59s', '1y'] },
  'member-dir': PATH_CASE
}

const JOIN_CASES: Readonly<Record<string, OptionCase>> = {
  'name': { text: 'm2', value: 'm2' },
  'data-dir': PATH_CASE,
  'peer-url': {
    text: 'https://10.0.0.2:2380',
    value: 'https://10.0.0.2:2380',
    invalid: ['10.0.0.2:2380', 'https://10.0.0.2', 'https://10.0.0.2:2380/path']
  },
  'token-file': PATH_CASE,
  'timeout': { text: '1h', value: 3_600_000, invalid: ['0', '8d'] },
  'cert-dir': PATH_CASE,
  'etcd-binary': PATH_CASE,
  'etcd-env-file': PATH_CASE,
  'move-aside': { text: '8e9e05c52164694d', value: '8e9e05c52164694d' }
}

/** Parses one option and returns its value, or commander's error message if the input is invalid. */
function parse (options: ReturnType<typeof serveOptions>, name: string, text: string): unknown {
  const command = new Command().exitOverride().configureOutput({ writeErr: () => undefined })
  for (const option of options) command.addOption(option)
  try {
    command.parse([`--${name}`, text], { from: 'user' })
  } catch (error) {
    if (error instanceof CommanderError) return error.message
    throw error
  }
  return command.getOptionValue(command.options.find(option => option.name() === name)?.attributeName() ?? '')
}

const COMMANDS = [['serve', serveOptions, SERVE_CASES], ['join', joinOptions, JOIN_CASES]] as const

for (const [command, createOptions, cases] of COMMANDS) {
  t.test(`${command} parses valid option values, and names the option when rejecting invalid ones`, async t => {
    const names = createOptions().filter(option => option.required || option.optional).map(option => option.name())
    t.same(new Set(names), new Set(Object.keys(cases)), 'every option has a test case')
    for (const [name, { text, value, invalid = [] }] of Object.entries(cases)) {
      t.same(parse(createOptions(), name, text), value, `--${name} ${text}`)
      const error = new RegExp(`^error: option '.*--${name} `)
      for (const input of ['', ...invalid]) t.match(parse(createOptions(), name, input), error, `--${name} ${input}`)
    }
  })
}

t.test('`run` has every option of `init`, with the same variable and default', async t => {
  const describe = (option: Option): unknown[] => [option.flags, option.envVar, option.defaultValue]
  for (const option of initOptions()) {
    t.same(runOptions().filter(({ long }) => long === option.long).map(describe), [describe(option)], option.flags)
  }
})

t.test('every environment variable has the LOCKKEEPER_ prefix and maps to a single flag', async t => {
  const flagByVariable = new Map<string, string>()
  for (const option of [configOption(), ...serveOptions(), ...joinOptions(), removalTimeoutOption()]) {
    if (option.envVar === undefined) continue
    t.match(option.envVar, /^LOCKKEEPER_[A-Z0-9_]+$/)
    const flag = flagByVariable.get(option.envVar) ?? option.long
    // Each command defines a separate timeout option.
    if (option.envVar !== 'LOCKKEEPER_TIMEOUT') t.equal(option.long, flag)
    flagByVariable.set(option.envVar, flag ?? '')
  }
})

t.test('only the given flags override cluster settings', async t => {
  const command = new Command()
  for (const option of serveOptions()) command.addOption(option)
  t.same(settingsFromFlags(command.opts()), {})
  command.parse(['--max-members=9', '--peer-cidr=10.0.0.0/8', '--peer-cidr=fd00::/8'], { from: 'user' })
  t.same(toPolicy(settingsFromFlags(command.opts())),
    { ...DEFAULT_POLICY, maxMembers: 9, peerCidr: ['10.0.0.0/8', 'fd00::/8'] })
})

t.test('defaults to /var/lib for root, and to the XDG state directory for other users', async t => {
  const userDir = '/home/a/.local/state/lockkeeper'
  t.equal(defaultDataDir({}, true), '/var/lib/lockkeeper')
  t.equal(defaultDataDir({ HOME: '/home/a' }, false), userDir)
  t.equal(defaultDataDir({ HOME: '/home/a', XDG_STATE_HOME: '/state' }, false), '/state/lockkeeper')
  const relative = { HOME: '/home/a', XDG_STATE_HOME: 'relative' }
  t.equal(defaultDataDir(relative, false), userDir, 'ignores a relative path, per the XDG specification')
  t.equal(membersDir({ LOCKKEEPER_DATA_DIR: '/data' }), '/data/members')
})
