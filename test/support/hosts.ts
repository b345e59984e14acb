/**
 * Hosts on this machine, each with a name, an address, firewalls, an /etc/hosts and a /var/lib of its own: network
 * namespaces on one bridge. Needs root and iproute2.
 */
import { execFile } from 'node:child_process'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { findTestEtcd } from './etcd.ts'
import type { Teardown } from './etcd.ts'
import { startCommand, temporaryDirectory } from './server.ts'
import type { Command } from './server.ts'

export interface Host {
  readonly name: string
  /** Its first one. */
  readonly address: string
  /** What it has as /var/lib. */
  readonly varLibDir: string
  /** The name of its network namespace. */
  readonly namespace: string
  /** Starts a command of `lockkeeper` there. */
  start: (args: readonly string[], env?: NodeJS.ProcessEnv) => Command
  /** Runs one to its end. */
  run: (...args: readonly string[]) => Promise<{ readonly code: number | string, readonly output: string }>
  /** From now on, neither host reaches that TCP port of the other one. */
  blockPort: (other: Pick<Host, 'address'>, port: number) => Promise<void>
  /** All ways are open again. */
  unblockAll: () => Promise<void>
  /** Gives it another address, such as `10.98.0.100/32`, which another host may have too. */
  addAddress: (address: string) => Promise<void>
  /** As when DHCP gives it another one. */
  changeAddress: (to: string) => Promise<void>
  /** What it knows beside its own name. */
  setHostsEntries: (names: Readonly<Record<string, string>>) => Promise<void>
}

async function ip (...args: readonly string[]): Promise<void> {
  await promisify(execFile)('ip', args)
}

/** @returns `host-1`, `host-2` and so on, at 10.98.0.11, 10.98.0.12 and so on */
export async function createHosts (t: Teardown, count: number): Promise<Host[]> {
  const bridge = `lk-${process.pid}`
  await ip('netns', 'add', bridge)
  t.teardown(() => ip('netns', 'delete', bridge))
  await ip('-n', bridge, 'link', 'add', 'br0', 'type', 'bridge')
  await ip('-n', bridge, 'link', 'set', 'br0', 'up')
  const hosts: Host[] = []
  for (let number = 1; number <= count; number++) hosts.push(await boot(t, bridge, number))
  return hosts
}

async function boot (t: Teardown, bridge: string, number: number): Promise<Host> {
  const space = `${bridge}-${number}`
  const [name, address] = [`host-${number}`, `10.98.0.${10 + number}`]
  const home = await temporaryDirectory(t)
  await ip('netns', 'add', space)
  t.teardown(() => ip('netns', 'delete', space))
  await ip('-n', bridge, 'link', 'add', `v${number}`, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', space)
  await ip('-n', bridge, 'link', 'set', `v${number}`, 'master', 'br0', 'up')
  await ip('-n', space, 'address', 'add', `${address}/24`, 'dev', 'eth0')
  for (const device of ['lo', 'eth0']) await ip('-n', space, 'link', 'set', device, 'up')

  // `ip netns exec` puts it in the place of /etc/hosts.
  const directory = join('/etc/netns', space)
  await mkdir(directory, { recursive: true })
  t.teardown(() => rm(directory, { recursive: true }))
  const know: Host['setHostsEntries'] = async names => {
    const lines = Object.entries({ localhost: '127.0.0.1', [name]: address, ...names })
    await writeFile(join(directory, 'hosts'), lines.map(([host, at]) => `${at} ${host}\n`).join(''))
  }
  await know({})

  // `ip netns exec` has a mount namespace of its own, so nobody else sees this /var/lib.
  const enter = `mount --bind ${home} /var/lib && hostname ${name} && exec "$0" "$@"`
  const via = ['ip', 'netns', 'exec', space, 'unshare', '--uts', 'sh', '-c', enter]
  const etcd = await findTestEtcd()
  const start: Host['start'] = (args, env) =>
    startCommand(t, args, { LOCKKEEPER_ETCD_BINARY: etcd, ...env }, via)
  return {
    name,
    address,
    varLibDir: home,
    namespace: space,
    start,
    async run (...args) {
      const command = start(args)
      return { code: await command.exited, output: command.output().trim() }
    },
    async blockPort (other, port) {
      for (const end of ['sport', 'dport']) {
        const packets = ['to', other.address, 'ipproto', 'tcp', end, String(port)]
        await ip('-n', space, 'rule', 'add', ...packets, 'pref', '10', 'prohibit')
      }
    },
    async unblockAll () {
      while (await ip('-n', space, 'rule', 'delete', 'pref', '10').then(() => true, () => false));
    },
    // Without a look for duplicates, which an IPv6 address would wait for.
    addAddress: async more => ip('-n', space, 'address', 'add', more, 'dev', 'eth0', 'nodad'),
    async changeAddress (to) {
      await ip('-n', space, 'address', 'delete', `${address}/24`, 'dev', 'eth0')
      await ip('-n', space, 'address', 'add', `${to}/24`, 'dev', 'eth0')
      await know({ [name]: to })
    },
    setHostsEntries: know
  }
}
