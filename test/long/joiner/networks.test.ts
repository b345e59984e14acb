/**
 * Tests joins between hosts with separate hostnames, addresses and firewalls.
 * Requires root, iproute2, nftables and Python.
 */
import { cp, readdir, readFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import t from 'tap'
import { isLockFile } from '../../../src/lib/directory-lock.ts'
import { subjectAltNames } from '../../../src/pki/certificates.ts'
import { capture } from '../../support/capture.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createHosts } from '../../support/hosts.ts'
import type { Host } from '../../support/hosts.ts'
import type { Command, Joiner, StatusOutput } from '../../support/server.ts'
import { until } from '../../support/until.ts'

interface Testbed {
  readonly hosts: Host[]
  readonly server: Command
  readonly token: string
}

async function startFirstNode (host: Host, ...flags: readonly string[]): Promise<Command> {
  await host.mustRun('init', ...flags)
  const server = host.start(['run', ...flags])
  await server.waitForLog({ event: 'ready' })
  return server
}

/** Creates `count` hosts and bootstraps a cluster on the first, as described in the README. */
async function createTestbed (t: Teardown, count: number): Promise<Testbed> {
  const hosts = await createHosts(t, count)
  const [first] = hosts as [Host]
  const server = await startFirstNode(first)
  return { hosts, server, token: await first.mustRun('token', 'create') }
}

async function readHostStatus (host: Host): Promise<StatusOutput> {
  return JSON.parse(await host.mustRun('status', '--json')) as StatusOutput
}

async function readVoterSummary (host: Host): Promise<{ voters: number, failureTolerance: number }> {
  const { members, failureTolerance } = await readHostStatus(host)
  return { voters: members.filter(({ role }) => role === 'voter').length, failureTolerance }
}

async function waitForPeerUrl (host: Host, peerUrl: string): Promise<void> {
  await until(`the member list contains ${peerUrl}`, async () =>
    (await readHostStatus(host)).members.some(({ peerURLs }) => peerURLs.includes(peerUrl)))
}

/** Writes to etcd continuously by creating tokens. `stop` returns the token IDs, or rejects if any write failed. */
function startWriteLoad (host: Host): { readonly stop: () => Promise<readonly string[]> } {
  const controller = new AbortController()
  const tokenIds = (async () => {
    const ids: string[] = []
    while (!controller.signal.aborted) {
      const token = await host.mustRun('token', 'create', '--format', 'bearer')
      ids.push(token.slice(0, 6))
    }
    return ids
  })()
  // Avoid an unhandled rejection. `stop` reports the failure.
  tokenIds.catch(() => undefined)
  return {
    async stop () {
      controller.abort()
      return tokenIds
    }
  }
}

/** Copies a host's state. Node cannot copy the socket files of locks. */
async function cloneDisk (original: Host, clone: Host): Promise<void> {
  const filter = (path: string): boolean => !isLockFile(basename(path))
  // A running member renames its temporary files, which fails a copy that has already listed them.
  await until('the disk is copied', async () => {
    await cp(original.varLibDir, clone.varLibDir, { recursive: true, filter })
    return true
  })
}

t.test('three hosts join concurrently, and status reports on every member', async t => {
  const { hosts, token } = await createTestbed(t, 4)
  const [first, ...rest] = hosts as [Host, ...Host[]]
  await Promise.all(rest.map(async host => host.startJoiner([token]).waitForEvent('voter')))
  const { members, failureTolerance } = await readHostStatus(first)
  t.equal(members.length, 4)
  t.equal(failureTolerance, 1)
  for (const member of members) {
    t.match(member, { role: 'voter', health: /^healthy$/, version: /^3\.\d+\.\d+/, dbSize: Number }, member.name)
  }
})

t.test('status reports a partition between two followers', async t => {
  const { hosts, token } = await createTestbed(t, 3)
  const [first, second, third] = hosts as [Host, Host, Host]
  await Promise.all([second, third].map(async host => host.startJoiner([token]).waitForEvent('voter')))
  await Promise.all([second.blockPort(third, 2380), third.blockPort(second, 2380)])
  // etcd relies on TCP keep-alive, which takes a minute or two to detect the broken connection.
  await until('a finding names both members', async () => {
    const { findings } = (await readHostStatus(first)).admission
    const finding = findings.find(({ code }) => code === 'PeersDisconnected')
    return finding !== undefined && finding.message.includes(second.name) && finding.message.includes(third.name)
  }, 5 * 60_000)
})

t.test('a joiner behind a firewall reports the closed port and waits without blocking other joiners', async t => {
  const { hosts, server, token } = await createTestbed(t, 4)
  const [first, second, third, fourth] = hosts as [Host, Host, Host, Host]
  await first.blockPort(second, 2380)
  const interrupted = second.startJoiner([token])
  t.match(await interrupted.waitForEvent('waiting', { reason: 'JoinerUnreachable' }), {
    detail: /https:\/\/10\.98\.0\.12:2380\. This host is listening there, so check the routes and firewalls/
  })
  await interrupted.stop('SIGINT')
  t.same(server.logs({ step: 'admitted' }), [], 'no member is added, not even during rollback')

  const blockedFromServer = second.startJoiner([token])
  await blockedFromServer.waitForEvent('waiting', { reason: 'JoinerUnreachable' })
  const writeLoad = startWriteLoad(first)
  await third.startJoiner([token]).waitForEvent('voter')

  // This joiner can reach the leader but not the follower. If it joined, a leader failure would break quorum.
  await fourth.blockPort(third, 2380)
  const blockedFromFollower = fourth.startJoiner([token])
  t.match(await blockedFromFollower.waitForEvent('waiting', { reason: 'PeerUnreachable' }), {
    detail: 'https://10.98.0.13:2380'
  })

  await Promise.all([first, fourth].map(async host => host.unblockAll()))
  await Promise.all([blockedFromServer, blockedFromFollower].map(async joiner => joiner.waitForEvent('voter')))
  const tokenIds = await writeLoad.stop()
  const tokenList = await first.mustRun('token', 'list')
  t.ok(tokenIds.length > 0)
  t.same(tokenIds.filter(id => !tokenList.includes(id)), [], 'no write is lost')
})

t.test('refuses a hostname that resolves to another member, and waits for an unknown hostname to resolve', async t => {
  const { hosts, token } = await createTestbed(t, 3)
  const [first, second] = hosts as [Host, Host, Host]
  const entries = Object.fromEntries(hosts.map(({ name, address }) => [name, address]))
  await Promise.all(hosts.map(async host => host.setHostsEntries(entries)))
  const conflicting = second.startJoiner(['--peer-url', 'https://host-1:2380', token])
  t.match(await conflicting.waitForEvent('error'), {
    code: 'PeerURLInUse',
    message: new RegExp(`https://host-1:2380.*${first.address}`)
  })
  t.equal(await conflicting.exited, 3)

  const joiner = second.startJoiner(['--peer-url', 'https://new-host:2380', token])
  t.match(await joiner.waitForEvent('waiting', { reason: 'JoinerUnreachable' }), { detail: 'https://new-host:2380' })
  await Promise.all(hosts.map(async host => host.setHostsEntries({ ...entries, 'new-host': second.address })))
  await joiner.waitForEvent('voter')
})

t.test('a host with several addresses advertises an address that is unique to it', async t => {
  const { hosts, token } = await createTestbed(t, 3)
  const [first, second, third] = hosts as [Host, Host, Host]
  // Add a virtual IP, as keepalived does, and an address that is the same on every host, as Vagrant does.
  await first.addAddress('10.98.0.100/32')
  for (const host of hosts) await host.addAddress('10.0.2.15/32')
  const joiner = second.startJoiner([token])
  await joiner.waitForEvent('voter')
  t.has(joiner.events('requesting'), [{ peerUrl: 'https://10.98.0.12:2380' }])

  const misconfigured = third.startJoiner(['--peer-url', 'https://10.0.2.15:2380', token])
  const message = await misconfigured.waitFor('JoinerUnreachable or PeerURLInUse', () =>
    misconfigured.events('waiting').find(({ reason }) => reason === 'JoinerUnreachable')?.detail ??
    misconfigured.events('error').find(({ code }) => code === 'PeerURLInUse')?.message)
  t.match(message, third.address, 'suggests the unique address')
})

t.test('a member waits for its address until an operator moves it, and a clone cannot be moved', async t => {
  const { hosts, token } = await createTestbed(t, 4)
  const [first, second, third, fourth] = hosts as [Host, Host, Host, Host]
  const joiner = second.startJoiner([token])
  await Promise.all([joiner.waitForEvent('voter'), third.startJoiner([token]).waitForEvent('voter')])
  await joiner.stop()

  await second.changeAddress('10.98.0.42')
  const waiting = second.startJoiner()
  t.match(await waiting.waitForEvent('waiting'), { reason: 'AddressMissing', detail: /10\.98\.0\.12.*--peer-url/ })
  await waiting.stop()
  const restarted = second.startJoiner(['--peer-url', 'https://10.98.0.42:2380'])
  await restarted.waitForEvent('voter')
  t.has(restarted.events('peer-url-changed'), [
    { node: 'host-2', from: 'https://10.98.0.12:2380', to: 'https://10.98.0.42:2380' }
  ])
  await waitForPeerUrl(first, 'https://10.98.0.42:2380')

  await cloneDisk(third, fourth)
  const clone = fourth.startJoiner(['--name', 'host-3', '--peer-url', `https://${fourth.address}:2380`])
  t.match(await clone.waitForEvent('error'), { code: 'DataCloned', message: /host-3.*https:\/\/10\.98\.0\.13:2379/ })
  t.equal(await clone.exited, 2)
  t.same(await readVoterSummary(first), { voters: 3, failureTolerance: 1 })
})

async function publishNames (hosts: readonly Host[], addresses: Readonly<Record<string, string>>): Promise<void> {
  await Promise.all(hosts.map(async host => host.setHostsEntries(addresses)))
}

async function joinByName (host: Host, token: string): Promise<Joiner> {
  const joiner = host.startJoiner(['--peer-url', `https://${host.name}:2380`, token])
  await joiner.waitForEvent('voter')
  return joiner
}

async function readPeerNames ({ varLibDir }: Host): Promise<string[]> {
  const file = (await readdir(varLibDir, { recursive: true })).find(path => path.endsWith('pki/etcd.crt')) ?? ''
  return subjectAltNames(await readFile(join(varLibDir, file), 'utf8'))
}

for (const tokenOptions of [[], ['--no-ca-keys']]) {
  const keys = tokenOptions.length === 0 ? 'with the CA keys' : 'without the CA keys'

  t.test(`a clone of a named member never takes its place, and can become a new member, ${keys}`, async t => {
    const { hosts, token: cloneToken } = await createTestbed(t, 4)
    const [first, second, third, fourth] = hosts as [Host, Host, Host, Host]
    const addresses = Object.fromEntries(hosts.map(({ name, address }) => [name, address]))
    await publishNames(hosts, addresses)
    const token = await first.mustRun('token', 'create', ...tokenOptions)
    await joinByName(second, token)
    const original = await joinByName(third, token)
    const originalIds = (await readHostStatus(first)).members.map(({ id }) => id)

    await cloneDisk(third, fourth)
    // The worst case: the original is down, and the clone resolves the member's name to itself.
    await original.stop()
    await fourth.setHostsEntries({ ...addresses, 'host-3': fourth.address })
    const clone = fourth.startJoiner(['--name', 'host-3'])
    const warning = await clone.waitForEvent('warning', { code: 'CertificateRenewalFailed' })
    t.match(warning.message, 'copy of host-3')
    t.same(await readPeerNames(fourth), await readPeerNames(third))
    const doctor = fourth.start(['doctor', '--json'])
    await doctor.exited
    t.match(JSON.parse(doctor.stdout()), { findings: { length: 1, 0: { code: 'HostUnrecognized' } } })
    t.equal(await fourth.start(['leave', '--timeout', '3s']).exited, 1)
    t.same(clone.events('voter'), [])
    await clone.stop()

    const dataDir = capture(/--data-dir (\S+) --move-aside/, warning.message)
    const id = capture(/--move-aside (\w+)/, warning.message)
    const rejoin = ['--data-dir', dataDir, '--move-aside', id, cloneToken]
    const impostor = fourth.startJoiner([...rejoin, '--name', 'host-3', '--peer-url', 'https://host-3:2380'])
    t.has(await impostor.waitForEvent('requesting'), { dataLost: undefined }, 'does not report the original as lost')
    await impostor.waitForEvent('waiting')
    await impostor.stop('SIGINT')

    await fourth.setHostsEntries(addresses)
    await third.startJoiner().waitForEvent('voter')
    await fourth.startJoiner([...rejoin, '--name', 'host-4', '--peer-url', 'https://host-4:2380']).waitForEvent('voter')
    const ids = (await readHostStatus(first)).members.map(({ id }) => id)
    t.same([ids.length, originalIds.filter(original => !ids.includes(original))], [4, []])
  })

  t.test(`named members recover from new addresses and new source addresses, all at once, ${keys}`, async t => {
    const { hosts } = await createTestbed(t, 3)
    const [first, ...named] = hosts as [Host, Host, Host]
    await publishNames(hosts, Object.fromEntries(hosts.map(({ name, address }) => [name, address])))
    const token = await first.mustRun('token', 'create', ...tokenOptions)
    const joiners = await Promise.all(named.map(async host => joinByName(host, token)))
    await Promise.all(joiners.map(async joiner => joiner.stop()))

    // Each host connects from its first address, but its name is going to resolve to the second.
    for (const [index, host] of named.entries()) {
      await host.changeAddress(`10.98.0.4${index}`)
      await host.addAddress(`10.98.0.5${index}/24`)
    }
    const restarted = named.map(host => host.startJoiner())
    await Promise.all(restarted.map(async joiner => joiner.waitForEvent('warning')))
    await publishNames(hosts, { 'host-2': '10.98.0.50', 'host-3': '10.98.0.51' })
    await Promise.all(restarted.map(async joiner => joiner.waitForEvent('voter')))
    for (const [index, host] of named.entries()) {
      await until(`${host.name} has its source address`, async () =>
        (await readPeerNames(host)).includes(`10.98.0.4${index}`))
    }
    t.same(await readVoterSummary(first), { voters: 3, failureTolerance: 1 })
  })
}

/** Starts the copy of host-3's member, and returns the error that stops it. */
async function startCopy (host: Host): Promise<unknown> {
  const copy = host.startJoiner(['--name', 'host-3'])
  const error = await Promise.race([copy.waitForEvent('error'), copy.waitForEvent('started')])
  await copy.stop()
  return error
}

t.test('a clone that resolves the member\'s name to itself finds the original at its certified address', async t => {
  const { hosts, token } = await createTestbed(t, 4)
  const [, second, third, fourth] = hosts as [Host, Host, Host, Host]
  await publishNames(hosts, { 'host-2': second.address, 'host-3': third.address })
  await joinByName(second, token)
  await joinByName(third, token)
  await cloneDisk(third, fourth)
  await fourth.setHostsEntries({ 'host-2': second.address, 'host-3': '127.0.1.1' })
  t.match(await startCopy(fourth), { code: 'DataCloned', message: `running at https://${third.address}:2379` })
})

for (const isNamed of [true, false]) {
  const kind = isNamed ? 'a name' : 'an address'

  t.test(`the machine from which a member was moved never takes it back, if its peer URL has ${kind}`, async t => {
    const { hosts, token } = await createTestbed(t, 4)
    const [first, second, third, fourth] = hosts as [Host, Host, Host, Host]
    await publishNames(hosts, { 'host-3': third.address })
    await second.startJoiner([token]).waitForEvent('voter')
    const before = isNamed ? await joinByName(third, token) : third.startJoiner([token])
    await before.waitForEvent('voter')
    await before.stop()

    await cloneDisk(third, fourth)
    await publishNames(hosts, { 'host-3': fourth.address })
    const peerUrl = `https://${isNamed ? 'host-3' : fourth.address}:2380`
    const moved = fourth.startJoiner(['--name', 'host-3', '--peer-url', peerUrl])
    await moved.waitForEvent('voter')
    await waitForPeerUrl(first, peerUrl)
    t.has(await startCopy(third), { code: 'DataCloned' }, 'while the member runs')

    await moved.stop()
    t.has(await startCopy(third), { code: 'DataCloned' }, 'while the member is down')
    t.equal(await third.start(['leave']).exited, 2, 'nor can it remove the member')
    await fourth.startJoiner(['--name', 'host-3']).waitForEvent('voter')
    t.same(await readVoterSummary(first), { voters: 3, failureTolerance: 1 })
  })
}

t.test('a member that has met an older copy of itself starts once that is gone', async t => {
  const [old, moved] = await createHosts(t, 2) as [Host, Host]
  await publishNames([old], { 'etcd.test': old.address })
  await (await startFirstNode(old, '--peer-url=https://etcd.test:2380')).stop()
  await cloneDisk(old, moved)
  await publishNames([moved], { 'etcd.test': moved.address })
  const serving = moved.start(['run'])
  await serving.waitForLog({ event: 'ready' })
  for (let count = 0; count < 20; count++) await moved.mustRun('settings', 'set', `max-members=${3 + count % 2}`)
  await serving.stop()

  const impostor = old.start(['run'])
  await impostor.waitForLog({ event: 'ready' })
  await publishNames([moved], { 'etcd.test': old.address })
  t.equal(await moved.start(['run']).exited, 2, 'two never run at once')
  await impostor.stop()
  await publishNames([moved], { 'etcd.test': moved.address })
  await t.resolves(moved.start(['run']).waitForLog({ event: 'ready' }))
})

t.test('a peer certificate lacks the host name, which dynamic DNS may give to a clone', async t => {
  const { hosts, token } = await createTestbed(t, 2)
  const [, second] = hosts as [Host, Host]
  await publishNames(hosts, { 'etcd-2.test': second.address, 'host-2': second.address })
  await second.startJoiner(['--peer-url', 'https://etcd-2.test:2380', token]).waitForEvent('voter')
  t.same((await readPeerNames(second)).sort(), ['127.0.0.1', '::1', 'etcd-2.test', 'localhost', second.address].sort())
})

t.test('a member that can connect only from a new address adds it, because its peers reach it', async t => {
  const { hosts, token } = await createTestbed(t, 2)
  const [, second] = hosts as [Host, Host]
  await publishNames(hosts, { 'host-2': second.address })
  await (await joinByName(second, token)).stop()
  // As behind a proxy, the address of the peer URL only receives connections.
  await second.addAddress('10.98.0.42/24')
  await second.exec(['ip', 'route', 'replace', '10.98.0.0/24', 'dev', 'eth0', 'src', '10.98.0.42'])
  await second.exec(['ip', 'rule', 'add', 'from', second.address, 'ipproto', 'tcp', 'dport', '2380', 'prohibit'])
  await second.startJoiner().waitForEvent('voter')
  await t.resolves(until('it has the address', async () => (await readPeerNames(second)).includes('10.98.0.42')))
})

t.test('fails if port 2380 is in use, rather than choosing a port that firewalls may block', async t => {
  const { hosts, token } = await createTestbed(t, 2)
  const [first, second] = hosts as [Host, Host]
  await startFirstNode(second)
  const joiner = second.startJoiner([token])
  t.match(await joiner.waitForEvent('error'), { code: 'PortInUse', message: 'port 2380' })
  t.equal(await joiner.exited, 2)
  t.has(await readVoterSummary(first), { voters: 1 })
})

t.test('a two-voter cluster regains quorum when a voter is moved to a new address', async t => {
  const { hosts, token } = await createTestbed(t, 2)
  const [first, second] = hosts as [Host, Host]
  const joiner = second.startJoiner([token])
  await joiner.waitForEvent('voter')
  await joiner.stop()
  await second.changeAddress('10.98.0.42')
  await second.startJoiner(['--peer-url', 'https://10.98.0.42:2380']).waitForEvent('voter')
  await waitForPeerUrl(first, 'https://10.98.0.42:2380')
})

t.test('IPv6 hosts join by address and by hostname', async t => {
  const [first, second, third] = await createHosts(t, 3) as [Host, Host, Host]
  for (const [index, host] of [first, second, third].entries()) {
    await host.addAddress(`fd98::1${index + 1}/64`)
    await host.setHostsEntries({ 'host-3.': 'fd98::13' })
  }
  await startFirstNode(first, '--listen=[fd98::11]:9443')
  const token = await first.mustRun('token', 'create')
  const joiner = second.startJoiner([token])
  await joiner.waitForEvent('voter')
  t.has(joiner.events('requesting'), [{ peerUrl: 'https://[fd98::12]:2380' }])
  await third.startJoiner(['--peer-url', 'https://host-3.:2380', token]).waitForEvent('voter')
  t.same(await readVoterSummary(first), { voters: 3, failureTolerance: 1 })
})

t.test('an IPv6 host advertises its stable address, although it connects from a temporary one', async t => {
  const [first, second] = await createHosts(t, 2) as [Host, Host]
  await first.addAddress('fd98::11/64')
  await second.exec(['sh', '-c', 'cd /proc/sys/net/ipv6/conf/eth0; echo 2 > use_tempaddr; echo 0 > accept_dad'])
  await second.addAddress('fd98::12/64', 'mngtmpaddr')
  await until('the temporary address is preferred', async () =>
    !(await second.exec(['ip', 'route', 'get', 'fd98::11'])).includes('src fd98::12 '))
  await startFirstNode(first, '--listen=[fd98::11]:9443')
  const joiner = second.startJoiner([await first.mustRun('token', 'create')])
  await joiner.waitForEvent('voter')
  t.has(joiner.events('requesting'), [{ peerUrl: 'https://[fd98::12]:2380' }])
})

t.test('hosts behind 1:1 NAT need only --peer-url, and their local commands work', async t => {
  const hosts = await createHosts(t, 3)
  const [first, second, third] = hosts as [Host, Host, Host]
  for (const host of hosts) await host.moveBehindNat()
  const peerUrlOf = ({ address }: Host): string => `--peer-url=https://${address}:2380`
  await startFirstNode(first, peerUrlOf(first))
  const token = await first.mustRun('token', 'create')
  t.match(await first.mustRun('doctor', '--json'), 'AddressUnconfirmed', 'nothing has shown that the address works')

  const withoutUrl = second.startJoiner([token])
  t.match(await withoutUrl.waitForEvent('waiting'), { reason: 'JoinerUnreachable', detail: /NAT.*public address/ })
  await withoutUrl.stop('SIGINT')
  const joiners = [second, third].map(host => host.startJoiner([peerUrlOf(host), token]))
  await Promise.all(joiners.map(async joiner => joiner.waitForEvent('voter')))
  for (const host of hosts) {
    const { members } = await readHostStatus(host)
    t.same(members.map(({ health }) => health), ['healthy', 'healthy', 'healthy'], host.name)
    t.notMatch(await host.mustRun('doctor', '--json'), 'AddressUnconfirmed')
    await t.resolves(host.mustRun('backup', '/var/lib/backup.tgz'))
  }

  await joiners[1]?.stop()
  await t.resolves(third.startJoiner().waitForEvent('voter'), 'a restart needs no options')
  await third.mustRun('leave')
  t.has(await readVoterSummary(first), { voters: 2 })
})

t.test('a distant host joins if the election timeout allows it, and otherwise reports its latency', async t => {
  const hosts = await createHosts(t, 4)
  const [first, second, third, fourth] = hosts as [Host, Host, Host, Host]
  const server = await startFirstNode(first)
  const token = await first.mustRun('token', 'create')
  await Promise.all([third.addLatency(400), fourth.addLatency(900)])
  const members = [second, third].map(host => host.startJoiner([token]))
  await Promise.all(members.map(async joiner => joiner.waitForEvent('voter')))
  for (const host of [first, third]) {
    t.same((await readHostStatus(host)).members.map(({ health }) => health), ['healthy', 'healthy', 'healthy'])
  }

  const tooFar = fourth.startJoiner([token])
  t.match(await tooFar.waitForEvent('waiting'), { reason: 'LatencyTooHigh', detail: /700 ms.*election-timeout=/ })
  t.equal(server.logs({ step: 'admitted' }).length, 2, 'it does not block the queue')
  await first.mustRun('settings', 'set', 'election-timeout=9000', 'heartbeat-interval=900')
  await t.resolves(tooFar.waitForEvent('voter'))
})

t.test('preflight', async t => {
  const { hosts, token } = await createTestbed(t, 2)
  const [first, second] = hosts as [Host, Host]

  await t.test('rejects clock skew in either direction', async t => {
    for (const [minutes, direction] of [[12, 'ahead'], [-12, 'behind']] as const) {
      const skewScript = encodeURIComponent(`const now = Date.now; Date.now = () => now() + ${minutes * 60_000}`)
      const joiner = second.startJoiner([token], { NODE_OPTIONS: `--import=data:text/javascript,${skewScript}` })
      const message = new RegExp(`12 minutes ${direction}.*timedatectl`)
      t.match(await joiner.waitForEvent('error'), { code: 'ClockSkew', message })
      t.equal(await joiner.exited, 1)
    }
  })

  await t.test('rejects a backend quota that is too small', async t => {
    const quotaFlag = '--quota-backend-bytes=1000000'
    const joiner = second.startJoiner([token, '--', quotaFlag])
    t.match(await joiner.waitForEvent('error'), { code: 'SettingMismatch', message: quotaFlag })
    t.equal(await joiner.exited, 1)
  })

  await t.test('adds no member with --check', async t => {
    const joiner = second.startJoiner(['--check', token])
    t.has(await joiner.waitForEvent('preflight-passed'), { node: 'host-2', peerUrl: 'https://10.98.0.12:2380' })
    t.equal(await joiner.exited, 0)
    t.equal((await readHostStatus(first)).members.length, 1)
  })

  await t.test('ignores HTTP proxy variables', async t => {
    const proxy = 'http://10.98.0.99:3128'
    const joiner = second.startJoiner([token], { HTTPS_PROXY: proxy, HTTP_PROXY: proxy, https_proxy: proxy })
    await t.resolves(joiner.waitForEvent('voter'))
  })
})

t.test('a joiner registers on the private network that leads to the server, even with a /32 address', async t => {
  const [first, second] = await createHosts(t, 2) as [Host, Host]
  await first.exec(['ip', 'link', 'add', 'wg0', 'type', 'veth', 'peer', 'name', 'wg0', 'netns', second.namespace])
  for (const [index, host] of [first, second].entries()) {
    await host.exec(['ip', 'address', 'add', `100.64.0.${index + 1}/32`, 'dev', 'wg0'])
    await host.exec(['ip', 'link', 'set', 'wg0', 'up'])
    await host.exec(['ip', 'route', 'add', '100.64.0.0/24', 'dev', 'wg0'])
  }
  await startFirstNode(first, '--peer-url=https://100.64.0.1:2380')
  const joiner = second.startJoiner([await first.mustRun('token', 'create')])
  t.match(await joiner.waitForEvent('voter'), { clientUrl: 'https://100.64.0.2:2379' })
  t.match(joiner.events('requesting'), [{ peerUrl: 'https://100.64.0.2:2380' }])
})
