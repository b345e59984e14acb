/** Tests a member behind 1:1 NAT. Requires root, systemd, iproute2, nftables and Go. */
import t from 'tap'
import { buildEtcd, buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { createToken } from './helpers.ts'

const HAS_QUORUM = { code: 3, output: '"ClusterHasQuorum"' }
const RESTORE = 'lockkeeper restore --assume-lost --yes'

buildExecutable()

t.test('a restore behind NAT finds the working cluster, and proceeds once that is gone', async t => {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  const [first, ...others] = machines
  for (const machine of machines) {
    await copyBinaries(machine)
    await machine.copy(await buildEtcd('3.6.17'), '/usr/bin/etcd')
  }
  await first.copy(await buildEtcdTools(), '/usr/bin/etcdutl')
  await first.moveBehindNat()
  await first.mustRun(`./lockkeeper install member --init --peer-url https://${first.address}:2380`)
  await first.mustRun('lockkeeper backup single.tgz')
  t.match(await first.run(`${RESTORE} --json single.tgz`), HAS_QUORUM, 'on its own host')

  // Without servers, these members can be found only through their peer ports.
  const token = await createToken(first, '--no-ca-keys')
  await Promise.all(others.map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
  await first.mustRun('lockkeeper backup three.tgz && systemctl stop etcd')
  t.match(await first.run(`${RESTORE} --json three.tgz`), HAS_QUORUM, 'on the other hosts')

  await Promise.all(others.map(async machine => machine.cutPower()))
  t.notMatch(await first.mustRun(`${RESTORE} three.tgz`), new RegExp(`not fenced:.*${first.address}`))
  await t.resolves(first.mustRun('lockkeeper doctor'))
})
