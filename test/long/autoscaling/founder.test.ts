/** Cuts the founder's power at each step of its setup. Only the shipped template's service continues it. */
import { existsSync, readFileSync } from 'node:fs'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { applyUserData, createUserData } from '../../support/user-data.ts'
import {
  hasData, prepareImage, readClusterId, readSetupLog, SETUP_TIMEOUT_MS, waitForGroup, waitForSetupLog
} from './helpers.ts'

buildExecutable()

const exists = (path: string) => (machine: Machine): boolean => existsSync(machine.toDiskPath(path))
const hasRole = (role: string) => (machine: Machine): boolean =>
  readFileSync(machine.toDiskPath('/var/lib/lockkeeper/election.json'), 'utf8').includes(`"${role}"`)

const STEPS_BEFORE_COMMIT = {
  'it has created its user': exists('/var/lib/etcd'),
  'it is staging the cluster': exists('/var/lib/etcd/etcd/bootstrap/member/wal')
}
const STEPS_AFTER_COMMIT = {
  'it has installed etcd.service': exists('/etc/systemd/system/etcd.service'),
  'its etcd is ready': exists('/var/lib/etcd/etcd.env'),
  'it has closed its ballot': hasRole('joiner'),
  'its server has started': exists('/var/lib/lockkeeper/server.json')
}

t.test('the founder loses power at each step, and one cluster results', async t => {
  const machines = await bootMachines(t, 3)
  for (const machine of machines) await prepareImage(machine, machines)
  const userData = await createUserData(t, '--bootstrap-expect 3')
  await Promise.all(machines.map(async machine => applyUserData(machine, userData)))

  const founder = await until('a host is elected', () => machines.find(hasRole('founder')), SETUP_TIMEOUT_MS)
  const others = machines.filter(machine => machine !== founder)
  async function cutOnce (step: string, hasReached: (machine: Machine) => boolean): Promise<void> {
    await until(step, () => hasReached(founder), SETUP_TIMEOUT_MS)
      .catch(async (cause: unknown) => { throw new Error(await readSetupLog(founder), { cause }) })
    await founder.reboot({ keepsJournal: true })
  }

  await founder.cutPower()
  for (const machine of others) await waitForSetupLog(machine, /elected host, which is silent.*stop all hosts/)
  t.match(await others[0]!.run('/root/lockkeeper status'),
    { code: 1, output: new RegExp(`Deadline[^]*this host\\) .* ${founder.name}\\n[^]*which is silent`) })
  t.same(await Promise.all(others.map(hasData)), [false, false], 'the others wait for as long as it is off')
  await others[0]!.reboot()
  await founder.boot()

  for (const [step, hasReached] of Object.entries(STEPS_BEFORE_COMMIT)) {
    await cutOnce(step, hasReached)
    t.same(await Promise.all(others.map(hasData)), [false, false], step)
  }
  await cutOnce('it has created the cluster', exists('/var/lib/etcd/etcd/member/wal'))
  const clusterId = await readClusterId(founder)
  for (const [step, hasReached] of Object.entries(STEPS_AFTER_COMMIT)) {
    await cutOnce(step, hasReached)
    t.equal(await readClusterId(founder), clusterId, step)
  }
  await cutOnce('another host has joined', () => others.some(exists('/var/lib/etcd/etcd.env')))

  t.same(await waitForGroup(machines), [clusterId])
  for (const machine of others) t.notMatch(await readSetupLog(machine), /bootstrap a cluster/)
})
