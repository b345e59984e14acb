/** A cluster whose clients find it through DNS, as in docs/clients.md. */
import { join } from 'node:path'
import type { Teardown } from '../../support/etcd.ts'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import { bootMachines, copyBinaries } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import { createToken } from '../restore/helpers.ts'

export type Nodes = [Machine, Machine, Machine]

/** Returns the value of a variable that the suite needs. */
export function requireVariable (name: string): string {
  const value = process.env[name]
  if (value === undefined) throw new Error(`${name} is not set. See the table of suites in CONTRIBUTING.md`)
  return value
}

/** Boots a cluster of three nodes, and further hosts that have only the executables. */
export async function bootCluster (t: Teardown, otherCount: number): Promise<{ nodes: Nodes, others: Machine[] }> {
  const tools = await buildEtcdTools()
  const machines = await bootMachines(t, 3 + otherCount)
  for (const machine of machines) {
    await copyBinaries(machine)
    await machine.copy(tools, '/usr/bin/etcdctl')
  }
  const nodes = machines.slice(0, 3) as Nodes
  await nodes[0].mustRun('./lockkeeper install member --init')
  for (const node of nodes.slice(1)) await node.mustRun(`./lockkeeper install member ${await createToken(nodes[0])}`)
  return { nodes, others: machines.slice(3) }
}

/** Starts dnsmasq as the resolver of a client's host. Its records have a TTL of zero. */
export async function startDns (client: Machine, nodes: Nodes): Promise<void> {
  await client.mustRun(`rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 > /etc/resolv.conf; touch /etc/etcd-names
    systemd-run --unit=dns --service-type=forking dnsmasq --conf-file=/dev/null --no-resolv --no-hosts \\
      --addn-hosts=/etc/etcd-names --local=/example.com/`)
  await updateDns(client, nodes)
}

/** Points `etcd-N.example.com` at the Nth node, and `etcd.example.com` at all of them. */
export async function updateDns (client: Machine, nodes: Nodes): Promise<void> {
  const records = nodes.map(({ address }, index) => `${address} etcd-${index + 1}.example.com etcd.example.com`)
  await client.mustRun(`echo '${records.join('\n')}' > /etc/etcd-names; systemctl kill --signal=HUP dns`)
  await until('DNS has the new addresses', async () => {
    const resolved = await client.mustRun('getent ahostsv4 etcd.example.com')
    return nodes.every(({ address }) => resolved.includes(`${address} `))
  })
}

/** Copies a directory to the same path on another host. */
export async function copyDirectory (from: Machine, to: Machine, path: string): Promise<void> {
  await from.mustRun(`tar -cPf copy.tar ${path}`)
  await to.copy(join(from.diskDir, 'root', 'copy.tar'), '/root/received.tar')
  await to.mustRun('tar -xPf received.tar')
}

/** Runs a section of the guide. The first node stands for any node. */
export async function followGuide (heading: string, nodes: Nodes, client?: Pick<Machine, 'mustRun'>): Promise<string> {
  const targets = { 'On any node': [nodes[0]], 'On every node': nodes, 'On the client\'s host': [client ?? nodes[0]] }
  return (await followRunbook('clients.md', heading, targets, { $PASSWORD: 'secret' })).join('\n')
}

/** Restarts each etcd in turn, which closes every client's connections. */
export async function restartMembers (nodes: Nodes): Promise<void> {
  for (const node of nodes) {
    await node.mustRun('systemctl restart etcd')
    await until(`${node.name} has quorum`, async () => node.mustRun('lockkeeper status'))
  }
}

/** Waits until the certificate in a file has expired. */
export async function waitForExpiry (machine: Machine, path: string): Promise<void> {
  await machine.mustRun(`test -s ${path} && while openssl x509 -checkend 0 -in ${path}; do sleep 1; done`)
}
