/** Moves a host from one cluster to another with the installer. */
import t from 'tap'
import { bootMachines, copyBinaries, readFindings, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { buildRelease, createToken, install } from './helpers.ts'

buildRelease()
const machines = await bootMachines(t, 4) as [Machine, Machine, Machine, Machine]
const [first, second, mover, plain] = machines
for (const machine of machines) await copyBinaries(machine)

// Cluster A is standalone, and has three voters.
await first.mustRun('./lockkeeper install member --init')
const tokenA = await createToken(first)
for (const machine of [second, mover]) await machine.mustRun(`./lockkeeper install member ${tokenA}`)

/** Starts an etcd without TLS, as another tool would, and returns its client URL. */
async function startPlainEtcd (name: string, port: number): Promise<string> {
  const [clientUrl, peerUrl] = [`http://${plain.address}:${port}`, `http://${plain.address}:${port + 1}`]
  await plain.mustRun(`systemd-run --unit=${name} --service-type=notify etcd --name=${name} --data-dir=/srv/${name} \\
    --listen-client-urls=${clientUrl} --advertise-client-urls=${clientUrl} --listen-peer-urls=${peerUrl} \\
    --initial-advertise-peer-urls=${peerUrl} --initial-cluster=${name}=${peerUrl}`)
  return clientUrl
}

const endpointB = await startPlainEtcd('b', 2379)
await plain.mustRun(`./lockkeeper install server --etcd-endpoints=${endpointB}`)
const tokenB = await createToken(plain)

async function listNames (machine: Machine): Promise<string[]> {
  return (await readMachineStatus(machine)).members.map(({ name }) => name).sort()
}

t.test('etcd.service starts with a token of another cluster, and ignores it', async t => {
  const readServers = async (): Promise<string> => mover.mustRun('grep -A8 \'"server"\' /var/lib/etcd/member.json')
  const servers = await readServers()
  await mover.mustRun(`echo ${tokenB} > /etc/lockkeeper/token && systemctl restart etcd`)
  t.equal(await readServers(), servers)
  t.ok(await mover.check('journalctl -u etcd | grep -q "ignoring the token"'))
  await waitForVoters(mover, 3)
})

t.test('a host that joins a cluster without a CA no longer uses the keys of its former one', async t => {
  // No other node is seen to have the CA keys, so the host does not erase them.
  for (const machine of [first, second]) await machine.mustRun('systemctl stop lockkeeper')
  t.match(await mover.mustRun('./lockkeeper uninstall member'), 'Kept the keys')
  for (const machine of [first, second]) await machine.mustRun('systemctl start lockkeeper')
  const listenFlags = `--listen-client-urls=http://${mover.address}:2379`
  t.match(await install(mover, `member --rejoin ${tokenB} -- ${listenFlags}`), { code: 0 })
  await mover.reboot()
  await waitForVoters(mover, 2)
  t.strictSame(await listNames(mover), ['b', mover.name].sort(), 'the former server\'s state is not used')
  t.strictSame((await readFindings(mover)).filter(({ severity }) => severity === 'error'), [])
  const formerKey = await first.mustRun('cat /var/lib/etcd/pki/ca.key')
  t.equal(await mover.mustRun('cat /var/lib/etcd/pki/ca.key.aside-*'), formerKey)

  t.match(await install(mover, 'server'), { code: 0 })
  t.match(await mover.run('lockkeeper token create --with-ca-keys'), { code: 1 })
  t.notMatch(await mover.mustRun('lockkeeper backup b.tar.gz && tar tzf b.tar.gz'), /\.key$/m)
})

t.test('a server does not take its --pki-dir to another cluster', async t => {
  const endpointC = await startPlainEtcd('c', 3379)
  const key = await first.mustRun('cat /var/lib/etcd/pki/ca.key')
  const cert = await first.mustRun('cat /var/lib/etcd/pki/ca.crt')
  await plain.mustRun(`mkdir -p /srv/pki/etcd && cd /srv/pki/etcd && echo '${key}' > ca.key && echo '${cert}' > ca.crt`)
  await plain.mustRun('./lockkeeper install server --pki-dir=/srv/pki')
  t.match(await install(plain, `server --etcd-endpoints=${endpointB}`), { code: 0 }, 'its own cluster')
  t.match(await install(plain, `server --etcd-endpoints=${endpointC}`), { code: 2, last: { message: /--defaults/ } })
  await plain.mustRun(`sed -i 's#${endpointB}#${endpointC}#' /etc/lockkeeper/server.yaml`)
  t.match(await install(plain, 'server'), { code: 2, last: { message: /--defaults/ } }, 'also if the file is edited')
  t.match(await install(plain, `server --etcd-endpoints=${endpointC} --defaults`), { code: 0 })
  t.strictSame(await listNames(plain), ['c'])

  await plain.mustRun('./lockkeeper install server --pki-dir=/srv/pki')
  const sharedCas = `server --etcd-endpoints=${endpointB} --pki-dir=/srv/pki`
  t.match(await install(plain, sharedCas), { code: 0 }, 'unless the operator passes it again')
  t.strictSame(await listNames(plain), ['b', mover.name].sort())
})

t.test('an uninstalled server does not decide for a member of another cluster', async t => {
  await plain.mustRun('./lockkeeper uninstall server')
  await mover.mustRun('./lockkeeper uninstall member')
  await plain.mustRun('systemctl stop b')
  t.match(await install(plain, `member ${await createToken(first, '--no-ca-keys')}`), { code: 0 })
  t.match(await plain.run('lockkeeper backup a.tar.gz'), { code: 0 })
  await plain.reboot()
  const names = await until('the member is back', async () => listNames(plain))
  t.strictSame(names, [first.name, second.name, plain.name].sort())
})
