import t from 'tap'
import { parseFlags } from '../../../../src/etcd/flags.ts'
import { checkPeerPortIsDedicated } from '../../../../src/member/etcd/check-config.ts'
import {
  buildMemberConfig, parseExtraFlags, renderArgs, renderFlags, selectOutgoingTls
} from '../../../../src/member/etcd/config.ts'
import type { MemberConfig } from '../../../../src/member/etcd/config.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import type { MemberFile } from '../../../../src/member/state/member-file.ts'

const memberDir = new MemberDir('/var/lib/member')
const MEMBER: MemberFile = {
  node: 'm2',
  peerUrl: 'https://10.0.0.2:2380',
  clientUrl: 'https://10.0.0.2:2379',
  phase: 'intended'
}
const TLS = { ca: 'ca.crt', server: { cert: 's.crt', key: 's.key' }, peer: { cert: 'p.crt', key: 'p.key' } }

function configure (...args: string[]): MemberConfig {
  const sharedFlags = { 'quota-backend-bytes': '100' }
  return buildMemberConfig({ memberDir, extraFlags: parseExtraFlags(args) }, MEMBER, TLS, { sharedFlags })
}

t.test('renders --initial-cluster-state=existing even without an initial cluster', async t => {
  t.strictSame(renderArgs(configure()), [
    '--name=m2',
    `--data-dir=${memberDir.path}/etcd`,
    '--listen-peer-urls=https://10.0.0.2:2380',
    '--initial-advertise-peer-urls=https://10.0.0.2:2380',
    '--listen-client-urls=https://10.0.0.2:2379,https://127.0.0.1:2379',
    '--advertise-client-urls=https://10.0.0.2:2379',
    '--client-cert-auth=true',
    '--trusted-ca-file=ca.crt',
    '--cert-file=s.crt',
    '--key-file=s.key',
    '--peer-client-cert-auth=true',
    '--peer-trusted-ca-file=ca.crt',
    '--peer-cert-file=p.crt',
    '--peer-key-file=p.key',
    '--initial-cluster-state=existing',
    '--quota-backend-bytes=100'
  ])
})

t.test('rejects flags that are unsafe or managed by the joiner', async t => {
  for (const flag of [
    '--initial-cluster-state=new', '-force-new-cluster', '--discovery-srv=a', '--config-file=a', '--name=a',
    '--initial-advertise-peer-urls=a', '--data-dir=a', '--wal-dir=a', '--log-outputs=a', '--log-level=error'
  ]) t.throws(() => parseExtraFlags([flag]), { code: 'EtcdFlagForbidden' }, flag)
})

t.test('passes extra arguments to etcd last and verbatim', async t => {
  const args = ['-unknown', 'value', '--quota-backend-bytes', '-1']
  t.strictSame(renderArgs(configure(...args)).slice(-args.length), args)
})

t.test('extra flags override defaults and cluster settings for both runners', async t => {
  const config = configure('--peer-cert-file', 'custom.crt', '--quota-backend-bytes=200', '--client-cert-auth=false')
  t.match(config.peerTls, { cert: 'custom.crt', key: 'p.key' })
  const flags = renderFlags(config)
  t.equal(flags.get('quota-backend-bytes'), '200')
  t.equal(flags.get('client-cert-auth'), 'false')
  t.strictSame(parseFlags(renderArgs(config)), flags)
})

t.test('advertises custom client listen URLs unless --advertise-client-urls is set', async t => {
  const listenFlag = '--listen-client-urls=https://0.0.0.0:1,https://[::]:2'
  t.strictSame(configure(listenFlag).advertiseClientUrls, ['https://10.0.0.2:1', 'https://10.0.0.2:2'])
  t.strictSame(configure(listenFlag, '--advertise-client-urls=https://a:3').advertiseClientUrls, ['https://a:3'])
})

t.test('accepts a second separator, as after appending a remedy', async t => {
  t.same(parseExtraFlags(['--a=1', '--', '--b=2']).args, ['--a=1', '--b=2'])
})

t.test('a new member\'s peer URL needs a port of its own', async t => {
  t.doesNotThrow(() => { checkPeerPortIsDedicated(configure()) })
  const conflicts = [
    ['--listen-client-urls=https://127.0.0.1:2380'],
    ['--listen-client-http-urls=https://127.0.0.1:2380'],
    ['--listen-metrics-urls=http://127.0.0.1:2381,http://0.0.0.0:2380'],
    ['--listen-peer-urls=https://10.0.0.2:2379'],
    ['--listen-peer-urls=https://10.0.0.2:2390', '--listen-client-urls=https://10.0.0.2:2380']
  ]
  for (const flags of conflicts) {
    t.throws(() => { checkPeerPortIsDedicated(configure(...flags)) }, { code: 'PortInUse' }, flags.join(' '))
  }
})

t.test('passes on --initial-election-tick-advance, which the server does not set', async t => {
  const flags = renderFlags(configure('--initial-election-tick-advance=false'))
  t.equal(flags.get('initial-election-tick-advance'), 'false')
})

t.test('a repeated --feature-gates keeps every gate, with its last value', async t => {
  const flags = renderFlags(configure('--feature-gates=A=true,B=true', '--feature-gates', 'C=true,A=false'))
  t.equal(flags.get('feature-gates'), 'A=false,B=true,C=true')
})

t.test('a member connects with its separate client key pair, if it has one', async t => {
  for (const [port, prefix, pair] of [['peer', 'peer-', TLS.peer], ['client', '', TLS.server]] as const) {
    t.same(selectOutgoingTls(renderFlags(configure()), port), { ca: 'ca.crt', ...pair })
    const config = configure(`--${prefix}client-cert-file=c.crt`, `--${prefix}client-key-file=c.key`)
    t.same(selectOutgoingTls(renderFlags(config), port), { ca: 'ca.crt', cert: 'c.crt', key: 'c.key' })
  }
})

t.test('an emptied list of allowed names does not reach etcd, which would reject every certificate', async t => {
  const kept = ['--peer-cert-allowed-hostname', 'a', '--client-crl-file=']
  const emptied = ['--peer-cert-allowed-cn=a', '--peer-cert-allowed-cn=', '-client-cert-allowed-hostname', '']
  t.strictSame(renderArgs(configure(...emptied, ...kept)), [...renderArgs(configure()), ...kept])
})
