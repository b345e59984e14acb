/** Follows "The hosts have new addresses" while etcd is still running. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildEtcd, buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, readMachineStatus } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import { createToken } from './helpers.ts'

buildExecutable()

/** Returns an unused address in the machine's network. */
function toNewAddress ({ address }: Machine): string {
  return address.replace(/\d+$/, last => String(Number(last) + 100))
}

t.test('the survivor keeps its client port, and members whose old peer URL looks local rejoin', async t => {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  const [first, wildcard, named] = machines
  for (const machine of machines) {
    await copyBinaries(machine)
    await machine.copy(await buildEtcd('3.6.17'), '/usr/bin/etcd')
    await machine.mustRun(`echo '${named.address} named.test' >> /etc/hosts && sync /etc/hosts`)
  }
  await first.copy(await buildEtcdTools(), '/usr/bin/etcdutl')
  await first.mustRun(`./lockkeeper install member --init -- --listen-peer-urls=https://${first.address}:2380`)
  const oldToken = await createToken(first)
  await wildcard.mustRun(`./lockkeeper install member ${oldToken} -- --listen-peer-urls=https://0.0.0.0:2380`)
  await named.mustRun(`./lockkeeper install member ${oldToken} --peer-url https://named.test:2380`)
  for (const machine of machines) {
    await machine.exec(['ip', 'address', 'delete', `${machine.address}/24`, 'dev', 'eth0'])
    await machine.exec(['ip', 'address', 'add', `${toNewAddress(machine)}/24`, 'dev', 'eth0'])
  }

  await first.mustRun(`sed -i s/${first.address}/${toNewAddress(first)}/ /etc/lockkeeper/member.yaml && sync`)
  const withAddress = (machine: Machine): Pick<Machine, 'mustRun'> => ({
    mustRun: async command => machine.mustRun(`ADDRESS=${toNewAddress(machine)}; ${command}`)
  })
  await followRunbook('runbooks.md', 'The hosts have new addresses', {
    'On the surviving host': [withAddress(first)],
    'On every other host, with that token': [wildcard, named].map(withAddress)
  }, { 'lockkeeper restore': 'lockkeeper restore --yes --assume-lost' }) // There is no terminal for the prompt.

  await Promise.all(machines.map(async machine => machine.reboot()))
  await until('every voter is healthy', async () => (await readMachineStatus(first)).failureTolerance === 1)
  const { members } = await readMachineStatus(first)
  const expected = machines.map(machine => `https://${toNewAddress(machine)}:2379`)
  t.strictSame(members.flatMap(({ clientURLs }) => clientURLs).sort(), expected)
})
