/** Follows the remedies for clusters that a host cannot join as they are. Requires what install.test.ts does. */
import t from 'tap'
import type { Test } from 'tap'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../../src/pki/certificates.ts'
import { flushTree, readFindings, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import { buildRelease, createToken, install } from '../install/helpers.ts'
import { boot, runTheirEtcd } from './their-service.ts'

const PKI_DIR = '/etc/etcd/pki'

buildRelease()

t.test('a cluster that advertises localhost on both ports', async t => {
  const [theirs, second, third] = await boot(t)
  const variables = { LISTEN_CLIENT_URLS: 'http://0.0.0.0:2379', ADVERTISE_CLIENT_URLS: 'http://localhost:2379' }
  const peerUrl = `http://${theirs.address}:2380`
  await runTheirEtcd(theirs, variables)
  await theirs.mustRun('etcdctl put k saved && ./lockkeeper install server --etcd-endpoints http://127.0.0.1:2379')
  const { id } = (await readMachineStatus(theirs)).members[0]!

  const refused = await install(second, `member ${await createToken(theirs)}`)
  t.match(refused.last?.message, '"The members are on loopback" in docs/runbooks.md')
  await runTheirEtcd(theirs, { ...variables, LISTEN_PEER_URLS: peerUrl })
  await theirs.mustRun(`etcdctl member update ${id} --peer-urls=${peerUrl}`)
  for (const machine of [second, third]) {
    t.match(await install(machine, `member ${await createToken(theirs)}`), { code: 0, output: /only on loopback/ })
  }

  const targets = { 'On the new member\'s host': [second] }
  await followRunbook('existing-etcd.md', 'Terms for clients', targets, { ADDRESS: second.address })
  await second.reboot()
  await waitForVoters(theirs, 3)
  t.match(await third.mustRun(`etcdctl --endpoints=http://${second.address}:2379 get k`), 'saved')
})

t.test('a cluster without TLS', async t => {
  const [theirs, second, third] = await boot(t)
  const peerUrl = `http://${theirs.address}:2380`
  const clientUrl = `http://${theirs.address}:2379`
  const variables = {
    LISTEN_CLIENT_URLS: `${clientUrl},http://127.0.0.1:2379`,
    ADVERTISE_CLIENT_URLS: clientUrl,
    INITIAL_ADVERTISE_PEER_URLS: peerUrl
  }
  await runTheirEtcd(theirs, variables)
  await theirs.mustRun('etcdctl put k saved && ./lockkeeper install server --etcd-endpoints http://127.0.0.1:2379')

  async function rebootAndRead (t: Test, machine: Machine): Promise<void> {
    await machine.reboot()
    await waitForVoters(theirs, 3)
    t.match(await theirs.mustRun(`etcdctl --endpoints=http://${machine.address}:2379 get k`), 'saved')
    t.notMatch(await machine.mustRun('ss --listening --tcp --numeric'), /(\*|0\.0\.0\.0):23(79|80)/)
  }

  await t.test('whose peer port is closed, and then blocked', async t => {
    const command = `member ${await createToken(theirs)}`
    const readBlocker = async (): Promise<string> => until('the server has reconnected to etcd', async () => {
      const { output } = await install(second, `${command} --dry-run`)
      return output.includes('EtcdUnreachable') ? undefined : output
    })
    t.match(await readBlocker(), /connection is refused.*--listen-peer-urls cover/)
    await runTheirEtcd(theirs, { ...variables, LISTEN_PEER_URLS: peerUrl })
    const rule = `ipproto tcp sport 2380 to ${second.address} blackhole`
    await theirs.mustRun(`ip rule add ${rule}`)
    t.match(await readBlocker(), /no connection is made.*routes and firewalls/)
    await theirs.mustRun(`ip rule del ${rule}`)
    t.match(await install(second, command), { code: 0 })
  })

  await t.test('whose member has a host name, and is adopted without its listen URLs', async t => {
    async function followRefusal (command: string): Promise<void> {
      const { last } = await install(third, command)
      t.match(last, { code: 'AccessFlagsDiffer' })
      const [flags = ''] = /-- (--\S+ ?)+/.exec(last?.message ?? '') ?? []
      t.match(await install(third, `${command} ${flags.replaceAll('ADDRESS', third.address)}`), { code: 0 })
    }
    for (const machine of [theirs, second, third]) {
      await machine.mustRun(`echo '${third.address} third.test' >> /etc/hosts && sync /etc/hosts`)
    }
    await followRefusal(`member ${await createToken(theirs)} --peer-url http://third.test:2380`)
    await third.mustRun('lockkeeper uninstall member --force --yes')
    await third.mustRun('rm -f /var/lib/etcd/member.json /etc/lockkeeper/member.yaml')
    await followRefusal('member')
    await rebootAndRead(t, third)
  })

  const listenFlags = `--listen-peer-urls=http://${second.address}:2380 ` +
    `--listen-client-urls=http://${second.address}:2379,http://127.0.0.1:2379`

  await t.test('whose member loses an address that it listens on', async t => {
    await second.mustRun('ip address add 198.51.100.2/32 dev lo')
    t.match(await install(second, `member -- ${listenFlags},http://198.51.100.2:2379`), { code: 0 })
    await second.mustRun('ip address del 198.51.100.2/32 dev lo && systemctl restart --no-block etcd')
    await until('the log names the flags', async () =>
      second.mustRun('journalctl --unit=etcd | grep "address 198.51.100.2.*new values.*--listen-client-urls"'))
    t.match(await install(second, `member -- ${listenFlags}`), { code: 0 })
    await rebootAndRead(t, second)
  })

  await t.test('whose member moves to a peer URL that it does not listen on', async t => {
    const move = `member --peer-url http://${second.address}:2390`
    t.match((await install(second, move)).last, { code: 'MoveUnverified' })
    const repaired = await install(second, `${move} -- ${listenFlags.replace('2380', '2390')}`)
    t.match(repaired, { code: 0 }, 'restarting the unavailable voter itself needs no consent')
    t.notMatch(repaired.output, 'quorum')
    await rebootAndRead(t, second)
  })
})

t.test('a cluster with separate CAs for clients and peers', async t => {
  const machines = await boot(t)
  const [theirs, second, third] = machines
  const cas = { server: await createCa('server-ca'), peer: await createCa('peer-ca') }
  for (const machine of machines) {
    const write = async (name: string, text: string): Promise<string> =>
      machine.mustRun(`echo '${text}' | install -D -m 600 /dev/stdin ${PKI_DIR}/${name}`)
    for (const [name, ca] of Object.entries(cas)) {
      const { cert, key } = await issueCertificate(ca, { ...MEMBER_PROFILE, names: [machine.address, '127.0.0.1'] })
      await Promise.all([write(`${name}.crt`, cert), write(`${name}.key`, key), write(`${name}-ca.crt`, ca.cert)])
      if (machine === theirs) await Promise.all([write(`${name}/ca.crt`, ca.cert), write(`${name}/ca.key`, ca.key)])
    }
    await write('ca.crt', cas.server.cert + cas.peer.cert)
    await flushTree(machine, PKI_DIR)
  }
  const portTls = (prefix: string, name: string): Record<string, string> => ({
    [`${prefix}CERT_FILE`]: `${PKI_DIR}/${name}.crt`,
    [`${prefix}KEY_FILE`]: `${PKI_DIR}/${name}.key`,
    [`${prefix}TRUSTED_CA_FILE`]: `${PKI_DIR}/${name}-ca.crt`,
    [`${prefix}CLIENT_CERT_AUTH`]: 'true'
  })
  const peerUrl = `https://${theirs.address}:2380`
  await runTheirEtcd(theirs, {
    ...portTls('', 'server'),
    ...portTls('PEER_', 'peer'),
    LISTEN_CLIENT_URLS: `https://${theirs.address}:2379,https://127.0.0.1:2379`,
    ADVERTISE_CLIENT_URLS: `https://${theirs.address}:2379`,
    LISTEN_PEER_URLS: peerUrl,
    INITIAL_ADVERTISE_PEER_URLS: peerUrl
  })
  const etcdctl = ({ address }: Machine): string => `etcdctl --endpoints=https://${address}:2379 ` +
    `--cacert=${PKI_DIR}/server-ca.crt --cert=${PKI_DIR}/server.crt --key=${PKI_DIR}/server.key`
  await theirs.mustRun(`${etcdctl(theirs)} put k saved`)

  const server = `server --etcd-endpoints https://127.0.0.1:2379 --etcd-ca ${PKI_DIR}/ca.crt ` +
    `--etcd-cert ${PKI_DIR}/server.crt --etcd-key ${PKI_DIR}/server.key ` +
    `--etcd-peer-cert ${PKI_DIR}/peer.crt --etcd-peer-key ${PKI_DIR}/peer.key`
  for (const name of Object.keys(cas)) {
    t.match((await install(theirs, `${server} --pki-dir ${PKI_DIR}/${name}`)).last,
      { code: 'PkiUnusable', message: '"Separate CAs for clients and peers"' }, name)
  }
  t.match(await install(theirs, server), { code: 0 })
  for (const machine of [second, third]) {
    const values = { './lockkeeper install': `echo ${await createToken(theirs)} | ./lockkeeper install` }
    const targets = { 'On the new host': [machine] }
    await followRunbook('existing-etcd.md', 'Separate CAs for clients and peers', targets, values)
  }
  await second.reboot()
  await waitForVoters(theirs, 3)
  t.match(await theirs.mustRun(`${etcdctl(second)} get k`), 'saved', 'a client that trusts only its own CA')
  const waitForDoctor = async (machine: Machine): Promise<string> =>
    until('doctor passes', async () => machine.mustRun('lockkeeper doctor'))
  for (const machine of [theirs, second]) await waitForDoctor(machine)

  await t.test('and a peer URL from before its migration to TLS', async t => {
    const { id } = (await readMachineStatus(theirs)).members.find(({ name }) => name === theirs.name)!
    await theirs.mustRun(`${etcdctl(theirs)} member update ${id} --peer-urls=http://${theirs.address}:2380`)
    const finding = (await readFindings(theirs)).find(({ code }) => code === 'PeerUrlUnreachable')
    t.match(finding?.remediation, `etcdctl member update ${id} --peer-urls=URL`)
    await theirs.mustRun(`${etcdctl(theirs)} member update ${id} --peer-urls=${peerUrl}`)
    await waitForDoctor(theirs)
  })
})
