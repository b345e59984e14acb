import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import t from 'tap'
import { parseFlags } from '../../../../src/etcd/flags.ts'
import { formatEnvFile, readEnvFile, writeEnvFile } from '../../../../src/member/state/env-file.ts'

t.test('formats flags as ETCD_* variables with minimal quoting, and disables proxies', async t => {
  const peers = 'a=https://[::1]:2380,b=https://b:2380'
  const flags = parseFlags(['--name=a', '--client-cert-auth', `--initial-cluster=${peers}`, '--name', 'm 2'])
  t.equal(formatEnvFile(flags), [
    'ETCD_NAME="m 2"',
    'ETCD_CLIENT_CERT_AUTH=true',
    `ETCD_INITIAL_CLUSTER=${peers}`,
    'NO_PROXY=*',
    ''
  ].join('\n'))
})

t.test('a shell that sources the file reads values literally', async t => {
  const hostileValue = '$(echo ran) `echo ran` "; echo ran; " \\" \\\\ $HOME \'#\n ~ \u00e9 \\'
  const file = join(t.testdir(), 'etcd.env')
  await writeEnvFile(file, 'etcd', new Map([['name', hostileValue]]))
  const { stdout } = spawnSync('sh', ['-c', '. "$0" && printf %s "$ETCD_NAME"', file], { encoding: 'utf8' })
  t.equal(stdout, hostileValue)
})

t.test('reads back the flags that it wrote', async t => {
  const file = join(t.testdir(), 'etcd.env')
  t.equal(await readEnvFile(file), undefined)
  const flags = new Map([['name', 'm2'], ['peer-cert-file', '/etc/my "certs"/$a\\b']])
  await writeEnvFile(file, '/usr/bin/etcd', flags)
  t.same(await readEnvFile(file), flags)
})

// Inside double quotes, systemd 252 unescapes $, `, " and \. It keeps a backslash before any other character.
t.test('escapes only the characters that systemd unescapes', async t => {
  const [line] = formatEnvFile(new Map([['name', '$a `b` "c" \\d !']])).split('\n')
  t.equal(line, 'ETCD_NAME="\\$a \\`b\\` \\"c\\" \\\\d !"')
})

t.test('rejects a flag name that a shell would execute', async t => {
  for (const name of ['a;b', 'a\nb', '$(a)', 'a b']) {
    t.throws(() => formatEnvFile(new Map([[name, '1']])), /valid flag name/)
  }
})
