/** Hosts whose first interface is a public one, and whose group is on a private network. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, readMachineStatus } from '../../support/machines.ts'
import { applyUserData, createUserData } from '../../support/user-data.ts'
import { prepareImage, waitForGroup } from './helpers.ts'

buildExecutable()

t.test('the founder, like the joiners, stays on the network of the group\'s name', async t => {
  const machines = await bootMachines(t, 2)
  const group = machines.map((machine, index) => ({ ...machine, address: `192.168.77.${index + 1}` }))
  for (const machine of group) {
    await machine.mustRun('ip link add private link eth0 type macvlan mode bridge && ip link set private up && ' +
      `ip address add ${machine.address}/24 dev private`)
    await prepareImage(machine, group)
  }
  const userData = await createUserData(t, '--bootstrap-expect 2')
  await Promise.all(group.map(async machine => applyUserData(machine, userData)))
  t.equal((await waitForGroup(group)).length, 1)
  const { members } = await readMachineStatus(group[0]!)
  t.same(members.flatMap(({ peerURLs }) => peerURLs).sort(), group.map(({ address }) => `https://${address}:2380`))
})
