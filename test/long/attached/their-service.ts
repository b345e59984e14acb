/** Runs another tool's etcd as a service, on systemd hosts. */
import type { Test } from 'tap'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import { bootMachines, copyBinaries } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'

/** Boots three machines that have etcd, etcdctl and Lockkeeper. */
export async function boot (t: Test): Promise<[Machine, Machine, Machine]> {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  for (const machine of machines) {
    await copyBinaries(machine)
    await machine.copy(await buildEtcdTools(), '/usr/bin/etcdctl')
  }
  return machines
}

/** Starts or restarts etcd with its flags in the environment, as Debian's package does. */
export async function runTheirEtcd (machine: Machine, variables: Readonly<Record<string, string>>): Promise<void> {
  const lines = Object.entries({ NAME: machine.name, DATA_DIR: '/var/lib/etcd', ...variables })
    .map(([name, value]) => `Environment=ETCD_${name}=${value}`)
  const unit = ['[Service]', 'Type=notify', 'ExecStart=/usr/bin/etcd', ...lines].join('\n')
  await machine.mustRun(`echo '${unit}' > /etc/systemd/system/etcd.service`)
  await machine.mustRun('systemctl daemon-reload && systemctl restart etcd')
}
