/** Checks that the service user and other local users cannot escalate to root. Requires root, systemd and iproute2. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'

const SERVER_FILE = '/var/lib/lockkeeper/server.json'
const MEMBER_FILE = '/var/lib/etcd/member.json'
const CA_KEY = '/var/lib/etcd/pki/ca.key'
/** The kernel's overflow UID, which has an account on every distribution and owns no service. */
const UNPRIVILEGED_UID = '65534'

buildExecutable()

async function writeJson (machine: Machine, path: string, content: object): Promise<void> {
  await machine.mustRun(`cat > ${path} << 'END'\n${JSON.stringify(content)}\nEND`)
}

t.test('on an installed cluster', async t => {
  const [server, member] = await bootMachines(t, 2) as [Machine, Machine]
  for (const machine of [server, member]) {
    await copyBinaries(machine)
    // The file is group-readable to detect a privilege drop that retains root's group.
    await machine.mustRun('echo SECRET=of-root > /etc/secret; chmod 640 /etc/secret')
  }
  await server.mustRun('./lockkeeper install member --init')
  await member.mustRun(`./lockkeeper install member ${await server.mustRun('lockkeeper token create --no-ca-keys')}`)
  await waitForVoters(server, 2)
  const state = JSON.parse(await server.mustRun(`cat ${SERVER_FILE}`)) as { etcd: object }
  t.afterEach(async () => writeJson(server, SERVER_FILE, state))

  await t.test('a credential plugin referenced in server.json is not run', async t => {
    const exec = { command: 'touch', args: ['/tmp/plugin-ran'] }
    await writeJson(server, SERVER_FILE, { ...state, kubeconfig: '/tmp/kubeconfig' })
    for (const user of [{ exec }, { 'auth-provider': { name: 'exec', config: { exec } } }]) {
      await writeJson(server, '/tmp/kubeconfig', {
        'clusters': [{ name: 'a', cluster: { server: 'https://127.0.0.1:1' } }],
        'users': [{ name: 'a', user }],
        'contexts': [{ name: 'a', context: { cluster: 'a', user: 'a' } }],
        'current-context': 'a'
      })
      t.match(await server.run('lockkeeper token create'), { code: 1, output: /credential plugin/ })
      t.equal((await server.run('test -e /tmp/plugin-ran')).code, 1)
    }
  })

  await t.test('files referenced in server.json are read as the service user', async t => {
    const etcd = { ...state.etcd, username: 'a', passwordFile: '/etc/secret' }
    await writeJson(server, SERVER_FILE, { ...state, etcd })
    for (const command of ['token create', 'status', 'doctor', 'member list', 'pause --yes', 'resume']) {
      t.match((await server.run(`lockkeeper ${command}`)).output, /EACCES.*secret.*as user lockkeeper/s, command)
    }
  })

  await t.test('commands work under a uid that has no account', async t => {
    const lockkeeper = 'HOME=/ setpriv --reuid=4321 --regid=4321 --clear-groups lockkeeper'
    await server.mustRun('lockkeeper cert issue guest --out=/tmp/guest && chown -R 4321 /tmp/guest')
    const etcd = `--etcd-endpoints=https://${server.address}:2379 --etcd-ca=/tmp/guest/ca.crt ` +
      '--etcd-cert=/tmp/guest/client.crt --etcd-key=/tmp/guest/client.key'
    await server.mustRun(`${lockkeeper} pause --yes ${etcd}`)
    t.match(await server.mustRun('lockkeeper status'), `4321@${server.name}`)
    await server.mustRun('lockkeeper resume')

    const init = 'init --data-dir=/tmp/read-only --listen=:9444 --peer-url=https://127.0.0.1:2390'
    const { output } = await server.run(`mkdir /tmp/read-only && ${lockkeeper} ${init}`)
    t.match(output, 'chown -R 4321 /tmp/read-only')
  })

  await t.test('cert issue does not read a symlinked CA key as root', async t => {
    await server.mustRun(`install -m 640 ${CA_KEY} /etc/ca.key; mv ${CA_KEY} /root; ln -s /etc/ca.key ${CA_KEY}`)
    t.match(await server.run('lockkeeper cert issue admin --out=/root/client'), { code: 1, output: /EACCES.*ca\.key/ })
    t.equal((await server.run('test -e /root/client')).code, 1)
    await server.mustRun(`mv /root/ca.key ${CA_KEY}; lockkeeper cert issue admin --out=/root/client`)
    t.equal(await server.mustRun('stat -c "%U:%G %a" /root/client/client.key'), 'root:root 600\n')
  })

  await t.test('cert issue does not write through links in a directory of the service user', async t => {
    await server.mustRun('install -d -o lockkeeper /srv/client; mkdir /etc/target; echo intact > /etc/target/file; ' +
      'ln -s /etc/target/file /srv/client/etcdctl.env; ln -s /etc/target /srv/client/link')
    for (const out of ['/srv/client', '/srv/client/link']) {
      t.match(await server.run(`lockkeeper cert issue admin --out=${out}`), { code: 1, output: /EACCES/ }, out)
    }
    t.equal(await server.mustRun('ls /etc/target; cat /etc/target/file'), 'file\nintact\n')
  })

  await t.test('member sync does not write through links as root', async t => {
    await server.mustRun('systemctl stop lockkeeper-sync; echo intact > /etc/target.txt')
    // A failure to write the schedule is ignored. The target is not a valid key, so the sync tries to replace it.
    const cases = [['next-sync', 0, /is valid/], ['cluster.json', 1, /EACCES/], ['pki/etcd.key', 1, /EACCES/]] as const
    for (const [file, code, output] of cases) {
      const path = `/var/lib/etcd/${file}`
      await server.mustRun(`mv ${path} /root/saved; ln -s /etc/target.txt ${path}`)
      for (const options of ['', '--data-dir=/var/lib/etcd']) {
        t.match(await server.run(`lockkeeper member sync ${options}`), { code, output })
        t.equal(await server.mustRun('cat /etc/target.txt'), 'intact\n', `${file} ${options}`)
      }
      await server.mustRun(`mv /root/saved ${path}`)
    }
    await server.mustRun('lockkeeper member sync && systemctl start lockkeeper-sync')
    t.equal(await server.mustRun('find /var/lib/etcd ! -user lockkeeper'), '')
  })

  await t.test('install does not chown a hard-linked file to the service user', async t => {
    await server.mustRun('touch /var/lib/victim; ln /var/lib/victim /var/lib/lockkeeper/link')
    await server.mustRun('./lockkeeper install server')
    t.equal(await server.mustRun('stat -c %U /var/lib/victim'), 'root\n')
  })

  /** Runs `doctor` while `user` runs a fake etcd process with an unsafe flag. */
  async function runDoctor (user: string, dataDir: string, stateDir = '/root/state'): ReturnType<Machine['run']> {
    await server.mustRun(`cp /bin/sh /tmp/etcd; systemd-run --unit=fake-${user} --service-type=exec --uid=${user} ` +
      `/tmp/etcd -c 'sleep 600; :' x --strict-reconfig-check=false --data-dir=${dataDir}`)
    // doctor does not drop privileges if root owns the state directory.
    await server.mustRun(`mkdir -p /root/state; cp ${SERVER_FILE} /root/state`)
    const result = await server.run(`timeout -s KILL 30 lockkeeper doctor --data-dir=${stateDir} || exit`)
    await server.mustRun(`systemctl stop fake-${user}`)
    return result
  }

  await t.test('doctor skips an etcd process that belongs to an untrusted user', async t => {
    await server.mustRun('mkdir -p /tmp/fake/member/snap; mkfifo /tmp/fake/member/snap/db')
    t.match(await runDoctor(UNPRIVILEGED_UID, '/tmp/fake'), { code: 0, output: /were not checked/ })
  })

  await t.test('doctor checks a process owned by the etcd user without reading its files as root', async t => {
    await server.mustRun('systemd-sysusers --inline "u etcd -"; mkdir -p /tmp/private/member/snap; ' +
      'mkfifo -m 600 /tmp/private/member/snap/db')
    t.match(await runDoctor('etcd', '/tmp/private'), { code: 1, output: /strict-reconfig-check/ })
  })

  await t.test('doctor checks the service\'s etcd after dropping privileges', async t => {
    const { output } = await runDoctor('lockkeeper', '/nowhere', '/var/lib/lockkeeper')
    t.match(output, /strict-reconfig-check/)
    t.notMatch(output, /were not checked/)
  })

  await t.test('join reads a token file that only root can read', async t => {
    await server.mustRun('umask 077; lockkeeper token create > /root/token')
    const options = `--token-file=/root/token --name=extra --peer-url=https://${server.address}:2480`
    t.match(await server.run(`lockkeeper join --check ${options}`), { code: 0 })
  })

  await t.test('init does not write through a symlinked directory', async t => {
    await server.mustRun('mkdir /srv/state /etc/victim; ln -s /etc/victim /srv/state/member; chown 4242 /srv/state')
    const { output } = await server.run('timeout 20 lockkeeper init --data-dir=/srv/state --listen=127.0.0.1:0')
    t.match(output, /EACCES.*as user 4242/)
    t.equal(await server.mustRun('ls /etc/victim'), '')
  })

  await t.test('serve, run as root, refuses a member directory owned by the service user', async t => {
    t.match(await member.run('timeout 20 lockkeeper serve'), { code: 1, output: /another user controls/ })
    t.match(await member.run('lockkeeper status'), { code: 0 }, 'the refusal leaves nothing that breaks other commands')
  })

  await t.test('systemd does not read a symlinked etcd.env as root', async t => {
    // Simulate an attacker who runs as the service user and replaces the file after `join` writes it.
    await member.mustRun('mkdir /run/systemd/system/etcd.service.d; cd /run/systemd/system/etcd.service.d; ' +
      'printf "%s\\n" [Service] "ExecStartPre=ln -sf /etc/secret /run/etcd/etcd.env" ' +
      '"ExecStartPre=cp /proc/self/environ /var/lib/etcd/stolen" > attack.conf; systemctl daemon-reload')
    await member.run('systemctl restart etcd')
    t.notMatch(await member.mustRun('cat /var/lib/etcd/stolen'), /of-root/)
    await member.mustRun('rm -r /run/systemd/system/etcd.service.d; ' +
      'systemctl daemon-reload; systemctl restart etcd')
    await waitForVoters(server, 2)
  })

  await t.test('the installer does not use a config file that the service user controls', async t => {
    await member.mustRun('chown lockkeeper /etc/lockkeeper/member.yaml')
    t.match(await member.run('./lockkeeper install member'), { code: 2, output: /member\.yaml: another user controls/ })
    await member.mustRun('chown root /etc/lockkeeper/member.yaml')
  })

  await t.test('a symlinked member.json is not followed as root', async t => {
    await member.mustRun(`cp ${MEMBER_FILE} /etc/member.json; mv ${MEMBER_FILE} /root`)
    await member.mustRun(`ln -s /etc/member.json ${MEMBER_FILE}`)
    const commands = ['leave', 'join', 'member sync'].map(name => `${name} --data-dir=/var/lib/etcd`)
    for (const command of [...commands, 'member sync', 'uninstall member']) {
      t.match((await member.run(`lockkeeper ${command}`)).output, /EACCES.*member\.json/, command)
    }
    // Commands that search for the local member skip a state file that they cannot read.
    t.match(await member.run('lockkeeper cert issue admin --out=/root/client'), { code: 1, output: /or member found/ })
    t.equal((await member.run('cmp /etc/member.json /root/member.json')).code, 0)
    await member.mustRun(`mv /root/member.json ${MEMBER_FILE}`)
  })

  await t.test('install does not copy a file that the service user linked as the token', async t => {
    await member.mustRun('cd /etc/lockkeeper; chown lockkeeper .; ln -sf /etc/secret token')
    t.match(await member.run('./lockkeeper install member'), { code: 2, output: /another user controls/ })
  })

  await t.test('leave, run as root, succeeds and preserves the owner of member.json', async t => {
    t.match(await member.run('./lockkeeper leave --data-dir=/var/lib/etcd'), { code: 0 })
    t.equal(await member.mustRun(`stat -c %U:%G ${MEMBER_FILE}`), 'lockkeeper:lockkeeper\n')
  })

  await t.test('install transfers root-owned state to the service user', async t => {
    await server.mustRun('systemctl stop lockkeeper; chown -R root: /var/lib/lockkeeper; ./lockkeeper install server')
    t.equal(await server.mustRun('find /var/lib/lockkeeper ! -user lockkeeper'), '')
  })

  await t.test('install refuses to run a root service from the service user\'s directory', async t => {
    const result = await server.run('timeout 20 ./lockkeeper install server --etcd-endpoints=http://127.0.0.1:1')
    t.match(result, { code: 2, output: /another user controls/ })
  })
})
