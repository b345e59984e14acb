/** Follows the guides for ordinary changes to a running cluster. Requires what install.test.ts does. */
import t from 'tap'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../../src/pki/certificates.ts'
import { newCa, newLeaf } from '../../support/foreign-certificates.ts'
import { flushTree, readFindings, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import { buildRelease, createToken, install } from '../install/helpers.ts'
import { boot, runTheirEtcd } from './their-service.ts'

const PKI_DIR = '/etc/etcd/pki'
const INSTALL_SERVER = './lockkeeper install server --etcd-endpoints http://127.0.0.1:2379'

buildRelease()

function listUrlVariables ({ address }: Machine, scheme: string): Record<string, string> {
  return {
    LISTEN_CLIENT_URLS: `${scheme}://${address}:2379,${scheme}://127.0.0.1:2379`,
    ADVERTISE_CLIENT_URLS: `${scheme}://${address}:2379`,
    LISTEN_PEER_URLS: `${scheme}://${address}:2380`,
    INITIAL_ADVERTISE_PEER_URLS: `${scheme}://${address}:2380`
  }
}

async function writeFile (machine: Machine, path: string, text: string): Promise<void> {
  await machine.mustRun(`echo '${text}' | install -D -m 600 /dev/stdin ${path}`)
}

async function waitForFailureTolerance (machine: Machine): Promise<void> {
  await until('every voter is healthy', async () => (await readMachineStatus(machine)).failureTolerance === 1)
}

t.test('members move from HTTP to TLS', async t => {
  const machines = await boot(t)
  const [theirs, ...ours] = machines
  await runTheirEtcd(theirs, listUrlVariables(theirs, 'http'))
  await theirs.mustRun(`etcdctl put k saved && ${INSTALL_SERVER}`)
  for (const machine of ours) await machine.mustRun(`./lockkeeper install member ${await createToken(theirs)}`)
  const { members } = await readMachineStatus(theirs)
  const findId = (machine: Machine): string => members.find(({ name }) => name === machine.name)!.id

  await t.test('after a new peer port, which a member takes only with --peer-url', async t => {
    const [machine] = ours
    const peerUrl = `http://${machine.address}:2382`
    await machine.mustRun(`etcdctl member update ${findId(machine)} --peer-urls=${peerUrl}`)
    const warning = new RegExp(`uses the peer URL \\S+:2380, but the cluster lists ${peerUrl}.*--peer-url URL`)
    t.match(await install(machine, 'member'), { code: 0, output: warning }, 'in the installer')
    t.match(await machine.mustRun('systemctl restart etcd && journalctl -u etcd -o cat'), warning, 'at the start')
    await machine.mustRun('systemctl stop etcd')
    t.match((await install(machine, 'member')).output, 'PeerUrlUnregistered', 'if the installer starts the member')
    t.match(await install(machine, `member --peer-url ${peerUrl} --yes`), { code: 0 })
    await machine.reboot()
    await waitForFailureTolerance(theirs)
    t.notMatch((await install(machine, 'member')).output, 'PeerUrlUnregistered')

    await machine.mustRun(`etcdctl member update ${findId(machine)} --peer-urls=http://${machine.address}:2384`)
    await machine.mustRun('systemctl stop etcd')
    t.notMatch((await install(machine, 'member')).output, 'PeerUrlUnregistered', 'the stored option replaces that URL')
    await waitForFailureTolerance(theirs)
  })

  await t.test('after a peer URL that changed while its member was stopped is changed back', async t => {
    const [, machine] = ours
    const update = (port: number): string =>
      `etcdctl member update ${findId(machine)} --peer-urls=http://${machine.address}:${port}`
    await machine.mustRun('systemctl stop etcd')
    await theirs.mustRun(update(2382))
    const result = await install(machine, 'member')
    t.match(result, { code: 0, output: 'PeerUrlUnregistered' })
    t.match(result.output, update(2380))
    await theirs.mustRun(update(2380))
    await waitForFailureTolerance(theirs)
  })

  const ca = await createCa('etcd-ca')
  for (const machine of machines) {
    await writeFile(machine, `${PKI_DIR}/ca.crt`, ca.cert)
    for (const name of ['server', 'peer']) {
      const { cert, key } = await issueCertificate(ca, { ...MEMBER_PROFILE, names: [machine.address, '127.0.0.1'] })
      await writeFile(machine, `${PKI_DIR}/${name}.crt`, cert)
      await writeFile(machine, `${PKI_DIR}/${name}.key`, key)
    }
  }
  const portTls = (prefix: string, name: string): Record<string, string> => ({
    [`${prefix}CERT_FILE`]: `${PKI_DIR}/${name}.crt`,
    [`${prefix}KEY_FILE`]: `${PKI_DIR}/${name}.key`,
    [`${prefix}TRUSTED_CA_FILE`]: `${PKI_DIR}/ca.crt`,
    [`${prefix}CLIENT_CERT_AUTH`]: 'true'
  })
  const theirTls = { ...portTls('', 'server'), ...portTls('PEER_', 'peer') }
  await runTheirEtcd(theirs, { ...listUrlVariables(theirs, 'http'), ...theirTls })
  await waitForFailureTolerance(theirs)
  const toMover = (machine: Machine): Pick<Machine, 'mustRun'> => ({
    async mustRun (command) {
      await waitForFailureTolerance(theirs)
      return machine.mustRun(`ADDRESS=${machine.address}; PEER_HOST=$ADDRESS; ID=${findId(machine)}; ${command}`)
    }
  })
  const [second, third] = ours
  const listenFlag = (scheme: string): string => `--listen-peer-urls=${scheme}://${third.address}:2380`
  await third.mustRun(`lockkeeper install member -- ${listenFlag('http')}`)
  const migration = followRunbook('existing-etcd.md', 'Move members from HTTP to TLS', {
    'On every host that joined through Lockkeeper': ours,
    'On every server\'s host': [theirs],
    'On the host of the member to move': [toMover(second), toMover(third)]
  }, { 'member --peer-url': 'member --yes --peer-url' }) // There is no terminal for the prompt.
  await t.rejects(migration, new RegExp(`on ${third.name}:.*append -- --listen-peer-urls=URL`, 's'),
    'a member that still listens with HTTP is not reported as moved')
  t.equal((await theirs.mustRun('etcdctl get /lockkeeper/maintenance')).trim(), '', 'the turn has ended')
  t.match(await third.mustRun('lockkeeper install member'), /warning: .*--listen-peer-urls=URL/, 'a rerun warns')
  await third.mustRun(`lockkeeper install member --yes -- ${listenFlag('https')}`)
  await Promise.all(ours.map(async machine => machine.reboot()))
  await waitForFailureTolerance(theirs)

  await theirs.mustRun(`etcdctl member update ${findId(theirs)} --peer-urls=https://${theirs.address}:2380`)
  await runTheirEtcd(theirs, { ...listUrlVariables(theirs, 'https'), ...theirTls })
  await theirs.mustRun('lockkeeper install server --etcd-endpoints https://127.0.0.1:2379')
  const credentials = `--cacert=${PKI_DIR}/ca.crt --cert=${PKI_DIR}/server.crt --key=${PKI_DIR}/server.key`
  for (const machine of ours) {
    await until('doctor passes', async () => machine.mustRun('lockkeeper doctor'))
    t.match(await theirs.mustRun(`etcdctl --endpoints=https://${machine.address}:2379 ${credentials} get k`), 'saved')
    t.not((await theirs.run(`curl --fail http://${machine.address}:2379/version`)).code, 0, 'HTTP is closed')
  }
  t.notMatch(await theirs.mustRun(`etcdctl --endpoints=https://127.0.0.1:2379 ${credentials} member list`), 'http:')
})

t.test('a peer URL whose name is loopback on its own host is corrected in /etc/hosts', async t => {
  const [theirs, second, third] = await boot(t)
  const setAddress = async (machine: Machine, address: string): Promise<string> =>
    machine.mustRun(`printf '127.0.0.1 localhost\\n${address} first.test\\n' > /etc/hosts && sync /etc/hosts`)
  for (const machine of [theirs, second, third]) await setAddress(machine, theirs.address)
  const peerUrl = 'http://first.test:2380'
  await runTheirEtcd(theirs, { ...listUrlVariables(theirs, 'http'), INITIAL_ADVERTISE_PEER_URLS: peerUrl })
  await theirs.mustRun(INSTALL_SERVER)
  await second.mustRun(`./lockkeeper install member ${await createToken(theirs)}`)

  await setAddress(theirs, '127.0.1.1')
  await theirs.mustRun('systemctl restart lockkeeper')
  const finding = (await readFindings(theirs)).find(({ code }) => code === 'PeerUrlUnreachable')
  t.match(finding?.remediation, /^This host resolves the name in that URL to loopback.*\/etc\/hosts/)
  const command = `member ${await createToken(theirs)}`
  t.match((await install(third, `${command} --timeout 10s`)).output, /resolves to loopback \(check its \/etc\/hosts\)/)

  await setAddress(theirs, theirs.address)
  t.match(await install(third, command), { code: 0 })
  await t.resolves(until('doctor passes', async () => theirs.mustRun('lockkeeper doctor')))
})

t.test('an API certificate with its root can be renewed from another intermediate', async t => {
  const [theirs, second, third] = await boot(t)
  const etcdCa = await createCa('etcd-ca')
  const pair = await issueCertificate(etcdCa, { ...MEMBER_PROFILE, names: [theirs.address, '127.0.0.1'] })
  const files = { 'etcd/ca.crt': etcdCa.cert, 'etcd/ca.key': etcdCa.key, 'peer.crt': pair.cert, 'peer.key': pair.key }
  for (const [name, text] of Object.entries(files)) await writeFile(theirs, `${PKI_DIR}/${name}`, text)
  const root = await newCa('root')
  async function renewApiCertificate (issuerName: string, suffix: string): Promise<void> {
    const intermediate = await newCa(issuerName, { issuer: root })
    const { cert, key } = await newLeaf(intermediate, { ip: theirs.address })
    await writeFile(theirs, '/etc/api/tls.crt', cert + intermediate.cert + suffix)
    await writeFile(theirs, '/etc/api/tls.key', key)
    await flushTree(theirs, '/etc/api')
  }
  await renewApiCertificate('first', '')
  const peerUrl = `https://${theirs.address}:2380`
  await runTheirEtcd(theirs, {
    ...listUrlVariables(theirs, 'http'),
    LISTEN_PEER_URLS: peerUrl,
    INITIAL_ADVERTISE_PEER_URLS: peerUrl,
    PEER_CERT_FILE: `${PKI_DIR}/peer.crt`,
    PEER_KEY_FILE: `${PKI_DIR}/peer.key`,
    PEER_TRUSTED_CA_FILE: `${PKI_DIR}/etcd/ca.crt`
  })
  await theirs.mustRun(`${INSTALL_SERVER} --pki-dir ${PKI_DIR} --etcd-ca ${PKI_DIR}/etcd/ca.crt ` +
    `--etcd-peer-cert ${PKI_DIR}/peer.crt --etcd-peer-key ${PKI_DIR}/peer.key ` +
    '--tls-cert /etc/api/tls.crt --tls-key /etc/api/tls.key')
  const countWarnings = async (): Promise<string> =>
    theirs.mustRun('journalctl -u lockkeeper -o cat | grep -c "lacks its root CA"')
  t.equal(Number(await countWarnings()), 1)
  const createMemberToken = async (): Promise<string> => createToken(theirs, '--no-ca-keys')
  for (const machine of [second, third]) {
    const listenFlag = `--listen-client-urls=http://${machine.address}:2379,http://127.0.0.1:2379`
    await machine.mustRun(`./lockkeeper install member ${await createMemberToken()} -- ${listenFlag}`)
  }

  await theirs.mustRun(`echo '${root.cert}' >> /etc/api/tls.crt && sync && systemctl restart lockkeeper`)
  await until('the server is ready', async () => theirs.mustRun('lockkeeper health'))
  t.equal(Number(await countWarnings()), 1, 'it does not warn again')
  const token = await createMemberToken()
  const targets = { 'On the member\'s host, with a new token': [second] }
  const withToken = { 'lockkeeper install': `echo ${token} | lockkeeper install` }
  await followRunbook('join-api.md', 'Your own API certificate', targets, withToken)
  await second.reboot()
  await waitForVoters(theirs, 3)

  await renewApiCertificate('second', root.cert)
  await theirs.mustRun('systemctl restart lockkeeper')
  await until('the server is ready', async () => theirs.mustRun('lockkeeper health'))
  const renew = 'rm /var/lib/etcd/pki/server.crt && lockkeeper member sync'
  t.match(await second.run(renew), { code: 0 }, 'a member that trusts the root')
  t.match(await third.run(renew), { code: 1, output: 'cannot renew' }, 'a member that did not get a new token')
})
