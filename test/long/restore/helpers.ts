import { join } from 'node:path'
import { buildEtcd, buildEtcdTools } from '../../support/etcd-releases.ts'
import type { Teardown } from '../../support/etcd.ts'
import { bootMachines, copyBinaries, flushTree, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'

export const ETCDCTL = 'etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=3s ' +
  '--cacert=/root/client/ca.crt --cert=/root/client/client.crt --key=/root/client/client.key'

export interface ClusterOptions {
  readonly etcdVersion: string
  /** The number of machines that are not members. */
  readonly spares?: number
  readonly initOptions?: string
  /** A command for the first machine, before the others join. */
  readonly afterInit?: string
  readonly tokenOptions?: string
}

/** Boots a standalone cluster of three with the key `k` set to `saved`. All machines get a client certificate. */
export async function bootCluster (
  t: Teardown, { etcdVersion, spares = 0, initOptions = '', afterInit = '', tokenOptions = '' }: ClusterOptions
): Promise<[Machine, Machine, Machine, ...Machine[]]> {
  const etcd = await buildEtcd(etcdVersion)
  const tools = await buildEtcdTools()
  const machines = await bootMachines(t, 3 + spares) as [Machine, Machine, Machine]
  for (const machine of machines) {
    await copyBinaries(machine)
    await machine.copy(etcd, '/usr/bin/etcd')
    for (const name of ['etcdctl', 'etcdutl']) await machine.copy(tools, `/usr/bin/${name}`)
  }
  const [first, second, third] = machines
  await first.mustRun(`./lockkeeper install member --init ${initOptions}`)
  await first.mustRun(afterInit)
  const token = await createToken(first, tokenOptions)
  await Promise.all([second, third].map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
  await first.mustRun(`lockkeeper cert issue test --out client && ${ETCDCTL} put k saved`)
  for (const machine of machines.slice(1)) await transfer(first, machine, 'client')
  return machines
}

export async function createToken (machine: Machine, options = ''): Promise<string> {
  return (await machine.mustRun(`lockkeeper token create ${options} 2> /dev/null`)).trim()
}

/** Copies a file or directory from one machine's /root to another's. */
export async function transfer (from: Machine, to: Machine, name: string): Promise<void> {
  await from.mustRun(`tar -cf transfer.tar ${name}`)
  await to.copy(join(from.diskDir, 'root', 'transfer.tar'), '/root/transfer.tar')
  await to.mustRun('tar -xf transfer.tar')
  await flushTree(to, name)
}

export async function readKey (machine: Machine, key = 'k'): Promise<string> {
  return (await machine.mustRun(`${ETCDCTL} get ${key} --print-value-only`)).trim()
}

/** Writes a key, and returns the new revision. */
export async function writeKey (machine: Machine, key: string, value: string): Promise<number> {
  const output = await machine.mustRun(`${ETCDCTL} put ${key} ${value} --write-out=json`)
  return (JSON.parse(output) as { header: { revision: number } }).header.revision
}

/** Waits until the machine has stored a notice, and runs no etcd. */
export async function waitUntilFenced (machine: Machine): Promise<void> {
  await until(`${machine.name} is fenced`, async () =>
    await machine.check('test -e /var/lib/etcd/fenced.json') && !await machine.check('pgrep -x etcd'))
}

/** Rejoins the machines to the cluster of `node`, and waits until it has three voters. */
export async function rejoin (node: Machine, machines: readonly Machine[]): Promise<void> {
  const token = await createToken(node)
  await Promise.all(machines.map(async machine => machine.mustRun(`./lockkeeper install member --rejoin ${token}`)))
  await waitForVoters(node, 3)
}

/** Runs a command on a pseudoterminal, and types `answer` if it prompts. */
export async function runOnTerminal (machine: Machine, command: string, answer: string): ReturnType<Machine['run']> {
  return machine.run(`: > typescript; { until grep -qE 'y/N|^Script done' typescript; do sleep 0.1; done
    echo ${answer}; } | script --quiet --return --flush --command '${command}' typescript`)
}

/** Runs a command until it prints `step`, then kills it. Returns its output. */
export async function killAtStep (machine: Machine, command: string, step: string): Promise<string> {
  return machine.mustRun(`: > log; ${command} --verbose > log 2>&1 & pid=$!
    until grep -q '${step}' log || ! kill -0 $pid; do sleep 0.01; done
    kill -KILL $pid; wait; cat log`)
}
