import { Command, CommanderError } from 'commander'
import t from 'tap'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import {
  configOption, defaultDataDir, joinOptions, leaveOptions, membersDir, policyFromFlags, serveOptions
} from '../../../src/config/options.ts'
import type { ServeFlags } from '../../../src/config/options.ts'

/** What one may write, what it means, and what is refused. Paths are absolute afterwards, wherever one says them. */
interface Case {
  readonly text: string
  readonly value: unknown
  readonly wrong?: readonly string[]
}

const FILE: Case = { text: 'some/file', value: `${process.cwd()}/some/file` }

const SERVE: Readonly<Record<string, Case>> = {
  'k0s': { text: '/srv/k0s', value: '/srv/k0s' },
  'listen': { text: '[::1]:9443', value: { host: '::1', port: 9443 }, wrong: ['9443', 'host', ':70000', '[host]:1'] },
  'data-dir': FILE,
  'external-url': {
    text: 'https://join.example/',
    value: 'https://join.example',
    wrong: ['http://join.example', 'join.example', 'https://a?b']
  },
  'etcd-endpoints': {
    text: 'https://a:2379, https://b:2379/',
    value: ['https://a:2379', 'https://b:2379'],
    wrong: [',', 'a:2379', 'https://a', 'https://a:2379/path', 'https://user@a:2379']
  },
  'etcd-ca': FILE,
  'etcd-cert': FILE,
  'etcd-key': FILE,
  'etcd-username': { text: 'root', value: 'root' },
  'etcd-password-file': FILE,
  'kubeconfig': FILE,
  'pki-dir': FILE,
  'tls-cert': FILE,
  'tls-key': FILE,
  'san': {
    text: 'join.example,*.example,10.0.0.1,::1',
    value: ['join.example', '*.example', '10.0.0.1', '::1'],
    wrong: ['a b', 'a_b', 'a..']
  },
  'trust-proxy': {
    text: '10.0.0.1,fd00::/8',
    value: ['10.0.0.1', 'fd00::/8'],
    wrong: ['proxy', '10.0.0.0/33', '10.0.0.0/8/8']
  },
  'hold': { text: '0', value: 0, wrong: ['61s', '5', '-1s'] },
  'max-members': { text: '9', value: 9, wrong: ['0', '51', 'nine', '1.5'] },
  'peer-cidr': {
    text: '10.0.0.0/8,fd00::1',
    value: ['10.0.0.0/8', 'fd00::1'],
    wrong: ['lan', '10.0.0.0/33']
  },
  'start-timeout': { text: '1m30s', value: 90_000, wrong: ['999ms', '25h'] },
  'replace-after': { text: '1s', value: 1_000, wrong: ['0'] },
  'log-level': { text: 'warn', value: 'warn', wrong: ['loud'] },
  'log-format': { text: 'json', value: 'json', wrong: ['xml'] },
  'etcd-peer-cert': FILE,
  'etcd-peer-key': FILE,
  'lock-ttl': { text: '3s', value: 3_000, wrong: ['2s', '6m'] },
  'stall-timeout': { text: '24h', value: 86_400_000, wrong: ['0'] },
  'catch-up-timeout': { text: '2h', value: 7_200_000, wrong: ['0'] }
}

const JOIN: Readonly<Record<string, Case>> = {
  'name': { text: 'm2', value: 'm2' },
  'data-dir': FILE,
  'peer-url': {
    text: 'https://10.0.0.2:2380',
    value: 'https://10.0.0.2:2380',
    wrong: ['10.0.0.2:2380', 'https://10.0.0.2', 'https://10.0.0.2:2380/path']
  },
  'token-file': FILE,
  'timeout': { text: '1h', value: 3_600_000, wrong: ['0', '8d'] },
  'cert-dir': FILE,
  'etcd-env-file': FILE,
  'move-aside': { text: '8e9e05c52164694d', value: '8e9e05c52164694d' }
}

/** @returns the value, or commander's message */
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

for (const [command, optionsOf, cases] of [['serve', serveOptions, SERVE], ['join', joinOptions, JOIN]] as const) {
  t.test(`each option of ${command} reads what it is for, and refuses the rest by name`, async t => {
    const names = optionsOf().filter(option => option.required || option.optional).map(option => option.name())
    t.same(new Set(names), new Set(Object.keys(cases)), 'the table has them all')
    for (const [name, { text, value, wrong = [] }] of Object.entries(cases)) {
      t.same(parse(optionsOf(), name, text), value, `--${name} ${text}`)
      const refusal = new RegExp(`^error: option '.*--${name} `)
      for (const each of ['', ...wrong]) t.match(parse(optionsOf(), name, each), refusal, `--${name} ${each}`)
    }
  })
}

t.test('each option is a variable too, and no variable means two things', async t => {
  const meanings = new Map<string, string>()
  for (const option of [configOption(), ...serveOptions(), ...joinOptions(), ...leaveOptions()]) {
    if (option.envVar === undefined) continue
    t.match(option.envVar, /^LOCKKEEPER_[A-Z0-9_]+$/)
    const meaning = meanings.get(option.envVar) ?? option.long
    // The time that a command may take, each its own.
    if (option.envVar !== 'LOCKKEEPER_TIMEOUT') t.equal(option.long, meaning)
    meanings.set(option.envVar, meaning ?? '')
  }
})

t.test('the policy is what the options say, and the defaults are the policy\'s own', async t => {
  const command = new Command()
  for (const option of serveOptions()) command.addOption(option)
  t.same(policyFromFlags(command.opts<ServeFlags>()), DEFAULT_POLICY)
  command.parse(['--max-members', '9', '--catch-up-timeout', '2h'], { from: 'user' })
  t.same(policyFromFlags(command.opts<ServeFlags>()), { ...DEFAULT_POLICY, maxMembers: 9, catchUpTimeoutMs: 7_200_000 })
})

t.test('data is kept in the system\'s directory for root, and in the user\'s own otherwise', async t => {
  const usersOwn = '/home/a/.local/state/lockkeeper'
  t.equal(defaultDataDir({}, true), '/var/lib/lockkeeper')
  t.equal(defaultDataDir({ HOME: '/home/a' }, false), usersOwn)
  t.equal(defaultDataDir({ HOME: '/home/a', XDG_STATE_HOME: '/state' }, false), '/state/lockkeeper')
  const relative = { HOME: '/home/a', XDG_STATE_HOME: 'relative' }
  t.equal(defaultDataDir(relative, false), usersOwn, 'the specification says to ignore a relative path')
  t.equal(membersDir({ LOCKKEEPER_DATA_DIR: '/data' }), '/data/members')
})
