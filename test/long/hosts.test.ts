/** Joins between hosts with names, addresses and firewalls of their own: who could not run is not let in. */
import t from 'tap'
import { cp } from 'node:fs/promises'
import type { Teardown } from '../support/etcd.ts'
import { createHosts } from '../support/hosts.ts'
import type { Host } from '../support/hosts.ts'
import type { Command } from '../support/server.ts'
import { until } from '../support/until.ts'

const VOTER = /is a voter now/

interface Site {
  readonly first: Host
  readonly others: readonly Host[]
  readonly server: Command
  readonly token: string
}

/** The README's section "On real hosts", on the first of them. */
async function site (t: Teardown, count: number): Promise<Site> {
  const [first, ...others] = await createHosts(t, count)
  if (first === undefined) throw new Error('there is no host')
  const server = first.start(['serve', '--listen', ':9443'])
  await server.waitForOutput(/Ctrl-C stops/)
  const { code, output } = await first.run('token', 'create')
  if (code !== 0) throw new Error(output)
  return { first, others, server, token: output }
}

/** Each token is a write to etcd. @returns ends it, with the IDs of the tokens; rejects if a write has failed */
function writeAllTheTime (host: Host): { readonly end: () => Promise<readonly string[]> } {
  const over = new AbortController()
  const writing = (async () => {
    const ids: string[] = []
    while (!over.signal.aborted) {
      const { code, output } = await host.run('token', 'create', '--format', 'bearer')
      if (code !== 0) throw new Error(output)
      ids.push(output.slice(0, 6))
    }
    return ids
  })()
  writing.catch(() => undefined) // It is looked at in the end.
  return { end: async () => { over.abort(); return writing } }
}

t.test('three hosts join at once, as the README says, and each member tells its state', async t => {
  const { first, others, token } = await site(t, 4)
  await Promise.all(others.map(async host => host.start(['join', token]).waitForOutput(VOTER)))
  const { output } = await first.run('status')
  t.match(output, /^4 voters: one more may fail/)
  t.equal(output.match(/healthy +3\.\d+\.\d+ +\d+ kB/g)?.length, 4, output)
})

t.test('a way between two members that is cut later is told, though the cluster goes on', async t => {
  const { first, others: [second, third], token } = await site(t, 3)
  if (second === undefined || third === undefined) throw new Error('hosts are missing')
  await Promise.all([second, third].map(async host => host.start(['join', token]).waitForOutput(VOTER)))
  await Promise.all([second.blockPort(third, 2380), third.blockPort(second, 2380)])
  const missing = /host-\d \(\w+\) and host-\d \(\w+\) run, but have no connection to each other/
  // etcd itself notices it after a minute or two, by TCP's keep-alive.
  await until('status tells it', async () => missing.test((await first.run('status')).output), 5 * 60_000)
})

t.test('a host behind a firewall waits, says which port is closed, and keeps nobody else out', async t => {
  const { first, others: [second, third, fourth], server, token } = await site(t, 4)
  if (second === undefined || third === undefined || fourth === undefined) throw new Error('hosts are missing')
  await first.blockPort(second, 2380)
  const given = second.start(['join', token])
  await given.waitForOutput(/waiting: JoinerUnreachable: .* does not find the joiner at https:\/\/10\.98\.0\.12:2380: open that/)
  given.signal('SIGINT')
  await given.exited
  t.notMatch(server.output(), /a joiner has been let in/, 'not even for a moment, to give the membership back')
  const shut = second.start(['join', token])
  await shut.waitForOutput(/waiting: JoinerUnreachable/)
  const writes = writeAllTheTime(first)
  await third.start(['join', token]).waitForOutput(VOTER)

  // Between two members only: the joiner would reach the leader, and cost the quorum when that fails.
  await fourth.blockPort(third, 2380)
  const halfShut = fourth.start(['join', token])
  await halfShut.waitForOutput(/this host does not reach the member at https:\/\/10\.98\.0\.13:2380, though the server does/)
  await Promise.all([first, fourth].map(async host => host.unblockAll()))
  await Promise.all([shut, halfShut].map(async joiner => joiner.waitForOutput(VOTER)))
  const written = await writes.end()
  const { output: kept } = await first.run('token', 'list')
  t.ok(written.length > 0)
  t.same(written.filter(id => !kept.includes(id)), [], 'no write is lost')
})

t.test('a name or an address that leads elsewhere is found out, and one that appears late will do', async t => {
  const { first, others: [second, third], token } = await site(t, 3)
  if (second === undefined || third === undefined) throw new Error('hosts are missing')
  const join = (host: Host, name: string): Command => host.start(['join', '--peer-url', `https://${name}:2380`, token])
  const hosts = { 'host-1': first.address, 'host-2': second.address, 'host-3': third.address }
  await Promise.all([first, second, third].map(async host => host.setHostsEntries(hosts)))
  const asFirst = join(second, 'host-1')
  t.equal(await asFirst.exited, 3)
  t.match(asFirst.output(), /PeerURLInUse: https:\/\/host-1:2380, which leads to \S+, belongs to/)

  const late = join(second, 'new-host')
  await late.waitForOutput(/does not find the joiner at https:\/\/new-host:2380/)
  await Promise.all([first, second, third].map(async host => host.setHostsEntries({ ...hosts, 'new-host': second.address })))
  await late.waitForOutput(VOTER)
})

t.test('of several addresses each host takes one that is its own alone', async t => {
  const { first, others: [second, third], token } = await site(t, 3)
  if (second === undefined || third === undefined) throw new Error('hosts are missing')
  // As keepalived has it, and as Vagrant has it: an address that leads to each host itself.
  await first.addAddress('10.98.0.100/32')
  for (const host of [first, second, third]) await host.addAddress('10.0.2.15/32')
  const joiner = second.start(['join', token])
  await joiner.waitForOutput(VOTER)
  t.match(joiner.output(), /peer URL https:\/\/10\.98\.0\.12:2380/)
  const shared = third.start(['join', '--peer-url', 'https://10.0.2.15:2380', token])
  await shared.waitForOutput(/JoinerUnreachable|PeerURLInUse/)
  t.match(shared.output(), /10\.98\.0\.13/)
})

t.test('a member whose host got another address goes on there, and a copy of its data does not', async t => {
  const { first, others: [second, third, copy], token } = await site(t, 4)
  if (second === undefined || third === undefined || copy === undefined) throw new Error('hosts are missing')
  const joiners = [second, third].map(host => host.start(['join', token]))
  await Promise.all(joiners.map(async joiner => joiner.waitForOutput(VOTER)))
  joiners[0]?.signal('SIGTERM')
  await joiners[0]?.exited

  await second.changeAddress('10.98.0.42')
  const moved = second.start(['join'])
  await moved.waitForOutput(VOTER)
  t.match(moved.output(), /no longer has the address of host-2, \S+\.12:2380: it is at \S+\.42:2380 now/)
  await until('the others know it', async () => (await first.run('status')).output.includes('https://10.98.0.42:2380'))

  await cp(third.varLibDir, copy.varLibDir, { recursive: true })
  const again = copy.start(['join', '--name', 'host-3'])
  await again.waitForOutput(/host-3 runs at https:\/\/10\.98\.0\.13:2380, and what is here is a copy/)
  t.equal(await again.exited, 2)
  t.match((await first.run('status')).output, /^3 voters: one more may fail/)
})

t.test('a host whose etcd port is taken is told so, and gets no other one that firewalls do not know', async t => {
  const { first, others: [second], token } = await site(t, 2)
  if (second === undefined) throw new Error('a host is missing')
  const other = second.start(['serve', '--listen', ':9443'])
  await other.waitForOutput(/Ctrl-C stops/)
  const joiner = second.start(['join', token])
  await joiner.waitForOutput(/port 2380 is taken by another program: stop it/)
  t.equal(await joiner.exited, 2)
  t.match((await first.run('status')).output, /^1 voter/)
})

t.test('one of two voters comes back at another address, though nobody has a quorum before', async t => {
  const { first, others: [second], token } = await site(t, 2)
  if (second === undefined) throw new Error('a host is missing')
  const joiner = second.start(['join', token])
  await joiner.waitForOutput(VOTER)
  joiner.signal('SIGTERM')
  await joiner.exited
  await second.changeAddress('10.98.0.42')
  await second.start(['join']).waitForOutput(VOTER)
  await until('the other one knows it', async () => (await first.run('status')).output.includes('.42:2380'))
})

t.test('hosts with IPv6 addresses join as well, by address and by name', async t => {
  const [first, second, third] = await createHosts(t, 3)
  if (first === undefined || second === undefined || third === undefined) throw new Error('hosts are missing')
  for (const [at, host] of [first, second, third].entries()) {
    await host.addAddress(`fd98::1${at + 1}/64`)
    await host.setHostsEntries({ 'host-3.': 'fd98::13' })
  }
  const server = first.start(['serve', '--listen', '[fd98::11]:9443'])
  await server.waitForOutput(/Ctrl-C stops/)
  const { output: token } = await first.run('token', 'create')
  const byAddress = second.start(['join', token])
  await byAddress.waitForOutput(VOTER)
  t.match(byAddress.output(), 'peer URL https://[fd98::12]:2380')
  await third.start(['join', '--peer-url', 'https://host-3.:2380', token]).waitForOutput(VOTER)
  t.match((await first.run('status')).output, /^3 voters: one more may fail/)
})

t.test('a clock, a quota or an etcd that does not fit is told at once; a proxy is no obstacle', async t => {
  const { first, others: [second], token } = await site(t, 2)
  if (second === undefined) throw new Error('hosts are missing')
  for (const [minutes, words] of [[12, 'ahead of'], [-12, 'behind']] as const) {
    const clock = encodeURIComponent(`const now = Date.now; Date.now = () => now() + ${minutes * 60_000}`)
    const joiner = second.start(['join', token], { NODE_OPTIONS: `--import=data:text/javascript,${clock}` })
    t.equal(await joiner.exited, 1)
    t.match(joiner.output(), new RegExp(`this host's clock is 12 minutes ${words} the server's.*timedatectl`))
  }
  const small = await second.run('join', token, '--', '--quota-backend-bytes=1000000')
  t.match(small, { code: 1, output: /--quota-backend-bytes=1000000 cannot be used here/ })
  t.match(await second.run('join', '--check', token), { code: 0, output: 'host-2 can join at https://10.98.0.12:2380' })
  t.match((await first.run('status')).output, /^1 voter/)
  const proxy = 'http://10.98.0.99:3128'
  await second.start(['join', token], { HTTPS_PROXY: proxy, HTTP_PROXY: proxy, https_proxy: proxy }).waitForOutput(VOTER)
})
