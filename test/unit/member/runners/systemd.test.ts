import t from 'tap'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { envFileFor, writeEnvFile } from '../../../../src/member/runners/systemd.ts'

// Only what needs quotes has them, the last of two flags wins, and no proxy comes between the members.
t.test('flags become the variables that etcd reads', async t => {
  const peers = 'a=https://[::1]:2380,b=https://b:2380'
  t.equal(envFileFor(['--name=a', '--client-cert-auth', `--initial-cluster=${peers}`, '--name', 'm 2']), [
    'ETCD_NAME="m 2"',
    'ETCD_CLIENT_CERT_AUTH=true',
    `ETCD_INITIAL_CLUSTER=${peers}`,
    'NO_PROXY=*',
    ''
  ].join('\n'))
})

t.test('a shell that reads the file has each value as it is, and runs nothing', async t => {
  const hostile = '$(echo ran) `echo ran` "; echo ran; " \\" \\\\ $HOME \'#\n ~ \u00e9 \\'
  const file = join(t.testdir(), 'etcd.env')
  await writeEnvFile(file, [`--name=${hostile}`])
  const { stdout } = spawnSync('sh', ['-c', '. "$0" && printf %s "$ETCD_NAME"', file], { encoding: 'utf8' })
  t.equal(stdout, hostile)
})

// systemd 252 reads these four after a backslash in double quotes, and keeps a backslash before anything else.
t.test('systemd reads the same', async t => {
  const [line] = envFileFor(['--name=$a `b` "c" \\d !']).split('\n')
  t.equal(line, 'ETCD_NAME="\\$a \\`b\\` \\"c\\" \\\\d !"')
})

t.test('a flag name that a shell would execute is rejected', async t => {
  for (const name of ['a;b', 'a\nb', '$(a)', 'a b']) t.throws(() => envFileFor([`--${name}=1`]), /valid flag name/)
})
