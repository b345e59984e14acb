/**
 * Installs members beside an etcd whose clients use TLS and a password, and follows the procedures of
 * docs/existing-etcd.md. Requires root, iproute2, systemd, curl, and Go to build etcdctl.
 */
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import {
  bootMachines, copyBinaries, countVoters, flushTree, readFindings, readMachineStatus, waitForVoters
} from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { buildRelease, createToken, install, installWithFault, snapshotHost } from '../install/helpers.ts'
import { findRemedy, listEtcdFlags, listServerFlags, ROOT_LOGIN, writePki } from './their-etcd.ts'
import type { Setup } from './their-etcd.ts'

const SETUP: Setup = { clients: 'tls', peers: 'mutual-tls', hasAuth: true, reach: 'network' }
const PKI_DIR = '/etc/their-pki'
const LOGIN = `${ROOT_LOGIN.name}:${ROOT_LOGIN.password}`
const ETCDCTL = `etcdctl --endpoints=https://127.0.0.1:2379 --cacert=${PKI_DIR}/ca.pem --user=${LOGIN}`
const HARMFUL_ADVICE = /\b(stop|disable|move|remove|delete|rejoin)\b/i

buildRelease()
const machines = await bootMachines(t, 4)
const [theirs, second, third, shared] = machines as [Machine, Machine, Machine, Machine]
const pkiDir = await temporaryDirectory(t)
await writePki(pkiDir, [theirs])
for (const machine of machines) {
  await copyBinaries(machine)
  for (const name of ['etcdctl', 'etcdutl']) await machine.copy(await buildEtcdTools(), `/usr/bin/${name}`)
  await machine.mustRun(`mkdir ${PKI_DIR} && echo ${ROOT_LOGIN.password} > ${PKI_DIR}/password`)
  const files = (await readdir(pkiDir)).filter(name => name.endsWith('.pem'))
  for (const name of files) await machine.copy(join(pkiDir, name), join(PKI_DIR, name))
  await flushTree(machine, PKI_DIR)
}

async function startTheirEtcd (machine: Machine, flags: readonly string[]): Promise<void> {
  await machine.mustRun(`cat > /etc/systemd/system/etcd.service << 'END'
[Service]
Type=notify
ExecStart=/usr/bin/etcd --data-dir=/var/lib/etcd ${flags.join(' ')}
END
systemctl daemon-reload && systemctl start etcd`)
}

const inBackground = {
  mustRun: async (script: string) => shared.mustRun(`cat > run.sh << 'END'\n${script}\nEND\n` +
    'systemd-run --collect --unit=beside --working-directory=/root sh run.sh')
}

await startTheirEtcd(theirs, listEtcdFlags(SETUP, theirs, [theirs], PKI_DIR))
await theirs.mustRun(`${ETCDCTL} user add ${LOGIN} && ${ETCDCTL} auth enable && ${ETCDCTL} put k saved`)
await theirs.mustRun(`./lockkeeper install server ${listServerFlags(SETUP, PKI_DIR).join(' ')}`)
let flags = ''

t.test('the installer refuses the defaults, and changes nothing', async t => {
  const before = await snapshotHost(second)
  const { code, last } = await install(second, `member ${await createToken(theirs)}`)
  t.match({ code, last }, { code: 2, last: { code: 'ClientTermsDiffer' } })
  t.equal(await snapshotHost(second), before)
  flags = `-- ${findRemedy(last?.message ?? '')?.join(' ')}`
})

t.test('with the printed flags, members join, renew their certificates and pass `doctor`', async t => {
  for (const machine of [second, third]) {
    t.match(await install(machine, `member ${await createToken(theirs)} ${flags}`), { code: 0 })
  }
  await second.mustRun('rm /var/lib/etcd/pki/server.crt && lockkeeper member sync')
  t.match(await second.mustRun(`${ETCDCTL} get k`), 'saved')
  t.match(await second.run('lockkeeper doctor'), { code: 0, output: /requires a login/ })
  t.same((await readFindings(theirs)).filter(({ severity }) => severity === 'error'), [])
  t.match(await install(second, 'member'), { code: 0 }, 'a rerun keeps the flags')
})

t.test('a member without a login restarts as the guide says', async t => {
  t.match(await install(third, 'member -- --snapshot-count=20000'), { last: { code: 'RestartUnsafe' } })
  await third.mustRun('systemctl stop etcd')
  t.match(await install(third, 'member -- --snapshot-count=20000'), { code: 0 })
  t.match(await third.mustRun(`${ETCDCTL} get k`), 'saved')
})

t.test('a rollback after the promotion removes the voter, and so does `uninstall`', async t => {
  const args = `member ${await createToken(theirs)} ${flags}`
  const { code, output } = await installWithFault(shared, args, 'confirm that certificate renewal')
  t.match({ code, output }, { code: 1, output: /injected fault/ })
  t.notMatch(output, 'RollbackIncomplete')
  t.equal((await readMachineStatus(theirs)).members.length, 3)

  t.match(await install(shared, args), { code: 0 })
  t.equal(await countVoters(theirs), 4)
  await shared.mustRun('lockkeeper uninstall member')
  t.equal((await readMachineStatus(theirs)).members.length, 3)
})

t.test('beside an unrelated etcd, the installer points to `run`, which joins', async t => {
  await shared.mustRun('rm -r /var/lib/etcd')
  await startTheirEtcd(shared, [])
  await shared.mustRun(`etcdctl put unrelated data && echo ${await createToken(theirs)} > token`)
  const { output } = await install(shared, 'member --token-file token')
  t.match(output, 'Beside another etcd')
  t.notMatch(output, HARMFUL_ADVICE)

  await followRunbook('existing-etcd.md', 'Beside another etcd', { 'On the host with the other etcd': [inBackground] },
    { 'ADDRESS:2382': `${shared.address}:2382 ${flags}` })
  await waitForVoters(theirs, 4)
  t.match(await shared.mustRun('etcdctl get unrelated'), 'data')
  await theirs.mustRun(`lockkeeper member remove --yes ${shared.name}`)
  await shared.run('systemctl stop beside')
})

t.test('no refusal advises touching an unrelated etcd, and a new cluster can start beside it', async t => {
  const commands =
    ['install member --init --data-dir=/srv/etcd', 'install member --init', 'init', 'restore --yes --from-local-data']
  const states = {
    'as etcd.service': 'true',
    'stopped': 'systemctl stop etcd && rm /etc/systemd/system/etcd.service && systemctl daemon-reload',
    'as a static pod': 'systemd-run --unit=pod --service-type=notify etcd --data-dir=/var/lib/etcd'
  }
  for (const [state, command] of Object.entries(states)) {
    await shared.mustRun(command)
    for (const args of commands) {
      const { output } = await shared.run(`./lockkeeper ${args}`)
      t.match(output, 'Beside another etcd', `${state}: ${args}`)
      t.notMatch(output, HARMFUL_ADVICE)
    }
  }
  const withAddress = {
    mustRun: async (script: string) => inBackground.mustRun(script.replaceAll('ADDRESS', shared.address))
  }
  await followRunbook('existing-etcd.md', 'A new cluster beside another etcd',
    { 'On the host with the other etcd': [withAddress] })
  await until('the new cluster serves', async () => shared.mustRun('./lockkeeper health --data-dir=/srv/lockkeeper'))
  t.match(await shared.mustRun('etcdctl get unrelated'), 'data')
  await shared.mustRun('systemctl stop beside pod && rm -r /var/lib/etcd')
})

t.test('after the other tool has restored its member, ours rejoin, even across a power cut', async t => {
  await theirs.mustRun(`${ETCDCTL} snapshot save saved.db && ${ETCDCTL} put k lost`)
  // The server's login is then at a Raft index that the restored cluster has not reached.
  await theirs.mustRun('systemctl restart lockkeeper')
  const peerUrl = `https://${theirs.address}:2380`
  // The guide leaves this step to the other tool. It precedes the check that the server has followed.
  const restoring = {
    async mustRun (script: string) {
      await Promise.all([second, third].map(async machine => machine.reboot()))
      await theirs.mustRun(`systemctl stop etcd && rm -r /var/lib/etcd &&
        etcdutl snapshot restore saved.db --data-dir=/var/lib/etcd --name=their-${theirs.name} \\
          --initial-cluster=their-${theirs.name}=${peerUrl} --initial-advertise-peer-urls=${peerUrl} \\
          --initial-cluster-token=restored && systemctl start etcd`)
      t.notOk(await second.check('pgrep -x etcd'), 'the old cluster stays down')
      return until('the server has followed', async () => theirs.mustRun(script))
    }
  }
  await followRunbook('existing-etcd.md', 'If your tool restores its members', {
    'On every host that joined through Lockkeeper': [second, third],
    'On every server\'s host': [restoring],
    'On a server\'s host': [theirs]
  })
  await second.reboot()
  await until('every member is a healthy voter', async () => (await readMachineStatus(theirs)).failureTolerance === 1)
  t.match(await until('the member serves', async () => second.mustRun(`${ETCDCTL} get k`)), 'saved')
})

t.test('at a plain loopback URL, an unusable --pki-dir is refused, and the remedy lets a host join', async t => {
  for (const machine of [second, third]) await machine.mustRun('systemctl stop etcd')
  await theirs.mustRun('lockkeeper uninstall server && systemctl stop etcd && rm -r /var/lib/etcd /var/lib/lockkeeper')
  const setup: Setup = { clients: 'http', peers: 'mutual-tls', hasAuth: false, reach: 'network' }
  await startTheirEtcd(theirs, listEtcdFlags(setup, theirs, [theirs], PKI_DIR))
  const attach = `--etcd-endpoints=http://127.0.0.1:2379 --pki-dir=${PKI_DIR}`

  await theirs.mustRun(`systemd-run --unit=by-hand /root/lockkeeper serve --data-dir=/root/by-hand ${attach}`)
  await until('the server is ready', async () => theirs.mustRun('./lockkeeper health --data-dir=by-hand'))
  t.match(await theirs.run('./lockkeeper doctor --json --data-dir=by-hand'), { code: 1, output: 'IssuerUnusable' })
  await theirs.mustRun('systemctl stop by-hand')

  const before = await snapshotHost(theirs)
  const refusal = (message: string): object => ({ code: 2, last: { code: 'PkiUnusable', message } })
  const etcdCa = `--etcd-ca ${PKI_DIR}/ca.pem`
  t.match(await install(theirs, `server ${attach}`), refusal(etcdCa))
  t.match(await install(theirs, `server ${attach} ${etcdCa}`), refusal('--etcd-peer-cert'))
  t.equal(await snapshotHost(theirs), before)

  await theirs.mustRun(`mkdir ${PKI_DIR}/etcd && cp ${PKI_DIR}/ca.pem ${PKI_DIR}/etcd/ca.crt`)
  const server = `server ${listServerFlags(setup, PKI_DIR).join(' ')}`
  t.match(await install(theirs, server), { code: 0, output: '--cert-dir' }, 'an external CA is accepted')
  await theirs.mustRun(`cp ${PKI_DIR}/ca-key.pem ${PKI_DIR}/etcd/ca.key`)
  t.match(await install(theirs, server), { code: 0, output: 'To add members' }, 'a rerun picks up its key')

  const member = `member ${await createToken(theirs)}`
  const { last } = await install(shared, member)
  t.match(await install(shared, `${member} -- ${findRemedy(last?.message ?? '')?.join(' ')}`), { code: 0 })
  t.equal(await countVoters(theirs), 2)
})
