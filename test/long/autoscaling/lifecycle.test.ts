/** Follows docs/autoscaling.md with the shipped template, from the first boot to a total loss. */
import { copyFile, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import type { PreSharedFile } from '../../../src/cluster/bootstrap/pre-shared.ts'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { applyUserData, createUserData } from '../../support/user-data.ts'
import { ETCDCTL, readKey } from '../restore/helpers.ts'
import { hasData, prepareImage, readSetupLog, waitForGroup, waitForSetupLog } from './helpers.ts'

buildExecutable()

t.test('every host boots with the same user-data', async t => {
  const machines = await bootMachines(t, 4)
  const tools = await buildEtcdTools()
  async function prepare (machine: Machine): Promise<void> {
    await prepareImage(machine, machines)
    for (const name of ['etcdctl', 'etcdutl']) await machine.copy(tools, `/usr/bin/${name}`)
  }
  async function reimage (machine: Machine): Promise<void> {
    await machine.wipe()
    await machine.boot()
    await prepare(machine)
  }
  for (const machine of machines) await prepare(machine)
  const userData = await createUserData(t, '--bootstrap-expect 3 --dead-member-timeout 15s', '5m')
  const launch = async (hosts: readonly Machine[]): Promise<unknown> =>
    Promise.all(hosts.map(async machine => applyUserData(machine, userData)))
  const restore = async (heading: string, target: string, machine: Machine): Promise<unknown> =>
    followRunbook('autoscaling.md', heading, { [target]: [machine] },
      { ' ID': ` ${userData.tokenId} --yes --assume-lost` })
  async function readSaved (machine: Machine): Promise<string> {
    await machine.mustRun('test -e client || lockkeeper cert issue test --out client')
    return readKey(machine)
  }
  // The name also has the address of the fourth machine, which stays silent.
  let group = machines.slice(0, 3)
  let clusterIds: string[] = []

  await t.test('three hosts that boot at once form one cluster, with the given settings', async t => {
    await launch(group)
    clusterIds = await waitForGroup(group)
    t.equal(clusterIds.length, 1)
    t.match(await group[2]!.mustRun('lockkeeper settings show'), /dead-member-timeout\W+15s/)
    for (const machine of group) t.match(await machine.run('lockkeeper doctor'), { code: 0 })
    await group[0]!.mustRun(`lockkeeper cert issue test --out client && ${ETCDCTL} put k saved`)
  })

  await t.test('each host is replaced in turn, by one with another name and address', async t => {
    for (const terminated of [...group]) {
      const replacement = machines.find(machine => !group.includes(machine))!
      await reimage(terminated)
      await launch([replacement])
      group = [...group.filter(machine => machine !== terminated), replacement]
      t.same(await waitForGroup(group), clusterIds)
    }
    t.equal(await readSaved(group[0]!), 'saved')
  })

  await t.test('a host is replaced by one that has only its address, and that by one with only its name', async t => {
    const [terminated, ...others] = group as [Machine, Machine, Machine]
    const replace = async (machine: Machine, name: string): Promise<void> => {
      await reimage(terminated)
      await machine.mustRun(`hostname ${name}`)
      await launch([machine])
      t.same(await waitForGroup([...others, { ...machine, name }]), clusterIds)
      t.notMatch(await readSetupLog(machine), /InUse/)
    }
    const spare = machines.find(machine => !group.includes(machine))!
    await replace(terminated, spare.name)
    await replace(spare, spare.name)
    group = [...others, spare]
  })

  await t.test('two replacements wait for the survivor, and join once it is restored', async t => {
    const [survivor, ...lost] = group as [Machine, Machine, Machine]
    await Promise.all(lost.map(reimage))
    await launch(lost)
    for (const machine of lost) await waitForSetupLog(machine, /confirm that the member is a voter/)
    t.same(await Promise.all(lost.map(hasData)), [false, false])
    await restore('Most hosts are lost', 'On the surviving host', survivor)
    const restoredIds = await waitForGroup(group)
    t.equal(restoredIds.length, 1)
    t.notSame(restoredIds, clusterIds)
    t.equal(await readSaved(lost[0]), 'saved')
  })

  await t.test('after the deadline, three empty hosts create nothing, and join a restored backup', async t => {
    const [first] = group as [Machine]
    const backup = join(userData.directory, 'backup.tar.gz')
    await first.mustRun('lockkeeper backup backup.tar.gz')
    await copyFile(first.toDiskPath('/root/backup.tar.gz'), backup)
    const file = await readFile(join(userData.directory, 'pki', 'pre-shared-tokens.json'), 'utf8')
    await sleep(Math.max(0, Date.parse((JSON.parse(file) as PreSharedFile).bootstrap!.expiresAt) - Date.now()))
    await Promise.all(group.map(reimage))
    await launch(group)
    for (const machine of group) await waitForSetupLog(machine, /deadline .* passed.* restore it/)
    t.same(await Promise.all(group.map(hasData)), [false, false, false])

    await first.copy(backup, '/root/backup.tar.gz')
    await restore('All hosts are lost', 'On one new host', first)
    t.equal((await waitForGroup(group)).length, 1)
    t.equal(await readSaved(group[2]!), 'saved')
  })
})
