/**
 * Simulates hosts as network namespaces on a shared bridge. Each has its own hostname, addresses, firewall rules,
 * /etc/hosts and /var/lib. Requires root and iproute2.
 */
import { execFile } from 'node:child_process'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { findTestEtcd } from './etcd.ts'
import type { Teardown } from './etcd.ts'
import { asJoiner, startCommand, startProcess, temporaryDirectory } from './server.ts'
import type { Command, Joiner } from './server.ts'

export interface Host {
  readonly name: string
  /** The initial IP address. */
  readonly address: string
  /** The directory that the host mounts at /var/lib. */
  readonly varLibDir: string
  /** The name of the network namespace. */
  readonly namespace: string
  /** Starts a `lockkeeper` command. */
  start: (args: readonly string[], env?: NodeJS.ProcessEnv) => Command
  /** Starts any other program, which is killed at teardown. */
  startProgram: (command: readonly string[], env: NodeJS.ProcessEnv) => Command
  /** Starts `lockkeeper join --json`. */
  startJoiner: (args?: readonly string[], env?: NodeJS.ProcessEnv) => Joiner
  /** Runs a `lockkeeper` command and returns its trimmed stdout. Throws if the command fails. */
  mustRun: (...args: readonly string[]) => Promise<string>
  /** Runs any other program in the host's network namespace and returns its stdout. `signal` kills it. */
  exec: (command: readonly string[], signal?: AbortSignal) => Promise<string>
  /** Blocks TCP connections to `port` between this host and `peer`, in both directions. */
  blockPort: (peer: Pick<Host, 'address'>, port: number) => Promise<void>
  /** Removes all rules added by {@link blockPort}. */
  unblockAll: () => Promise<void>
  /** Adds an address such as `10.98.0.100/32`, with flags for `ip`. Several hosts may have the same address. */
  addAddress: (cidr: string, ...flags: readonly string[]) => Promise<void>
  /** Replaces the initial address, as a new DHCP lease would. */
  changeAddress: (newAddress: string) => Promise<void>
  /** Gives the initial address to a router with 1:1 NAT, which does not reflect it back. Requires nftables. */
  moveBehindNat: () => Promise<void>
  /** Delays all of this host's traffic, and returns a function that removes the delay. Requires Python. */
  addLatency: (roundTripMs: number) => Promise<() => Promise<void>>
  /** Rewrites /etc/hosts with localhost, the host's own name and the given entries. */
  setHostsEntries: (addressByName: Readonly<Record<string, string | readonly string[]>>) => Promise<void>
}

async function ip (...args: readonly string[]): Promise<void> {
  await promisify(execFile)('ip', args)
}

async function execInNamespace (namespace: string, command: readonly string[], signal?: AbortSignal): Promise<string> {
  const running = promisify(execFile)('ip', ['netns', 'exec', namespace, ...command])
  // execFile's own `signal` option rejects before the process has exited.
  signal?.addEventListener('abort', () => running.child.kill('SIGKILL'))
  return (await running).stdout
}

let networkCount = 0

/** Creates `host-1` at 10.98.0.11, `host-2` at 10.98.0.12, and so on. The hosts are removed at teardown. */
export async function createHosts (t: Teardown, count: number): Promise<Host[]> {
  const bridge = `lk-${process.pid}-${++networkCount}`
  await ip('netns', 'add', bridge)
  t.teardown(() => ip('netns', 'delete', bridge))
  await ip('-n', bridge, 'link', 'add', 'br0', 'type', 'bridge')
  await ip('-n', bridge, 'link', 'set', 'br0', 'up')
  const hosts: Host[] = []
  for (let id = 1; id <= count; id++) hosts.push(await createHost(t, bridge, id))
  return hosts
}

async function createHost (t: Teardown, bridge: string, id: number): Promise<Host> {
  const namespace = `${bridge}-${id}`
  const name = `host-${id}`
  const address = `10.98.0.${10 + id}`
  const varLibDir = await temporaryDirectory(t)
  await ip('netns', 'add', namespace)
  t.teardown(() => ip('netns', 'delete', namespace))
  await ip('-n', bridge, 'link', 'add', `v${id}`, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', namespace)
  await ip('-n', bridge, 'link', 'set', `v${id}`, 'master', 'br0', 'up')
  await ip('-n', namespace, 'address', 'add', `${address}/24`, 'dev', 'eth0')
  for (const device of ['lo', 'eth0']) await ip('-n', namespace, 'link', 'set', device, 'up')

  // `ip netns exec` mounts /etc/netns/NAME/hosts over /etc/hosts.
  const etcDir = join('/etc/netns', namespace)
  await mkdir(etcDir, { recursive: true })
  t.teardown(() => rm(etcDir, { recursive: true }))
  const setHostsEntries: Host['setHostsEntries'] = async addressByName => {
    const entries = Object.entries({ localhost: '127.0.0.1', [name]: address, ...addressByName })
    const lines = entries.flatMap(([host, addresses]) => [addresses].flat().map(each => `${each} ${host}\n`))
    await writeFile(join(etcDir, 'hosts'), lines.join(''))
  }
  await setHostsEntries({})

  // `ip netns exec` creates a mount namespace, so the bind mount is private to the command.
  const setupScript = `mount --bind ${varLibDir} /var/lib && hostname ${name} && exec "$0" "$@"`
  const wrapper = ['ip', 'netns', 'exec', namespace, 'unshare', '--uts', 'sh', '-c', setupScript]
  const etcdBinary = await findTestEtcd()
  const start: Host['start'] = (args, env) =>
    startCommand(t, args, { LOCKKEEPER_ETCD_BINARY: etcdBinary, ...env }, wrapper)
  let ruleCount = 0
  return {
    name,
    address,
    varLibDir,
    namespace,
    start,
    startProgram: (command, env) => startProcess(t, [...wrapper, ...command], env, 'SIGKILL'),
    startJoiner: (args = [], env) => asJoiner(start(['join', '--json', ...args], env)),
    async mustRun (...args) {
      const command = start(args)
      const code = await command.exited
      if (code !== 0) throw new Error(`\`lockkeeper ${args.join(' ')}\` failed on ${name}:\n${command.output()}`)
      return command.stdout().trim()
    },
    exec: async (command, signal) => execInNamespace(namespace, command, signal),
    async blockPort (peer, port) {
      for (const portField of ['sport', 'dport']) {
        const selector = ['to', peer.address, 'ipproto', 'tcp', portField, String(port)]
        await ip('-n', namespace, 'rule', 'add', ...selector, 'pref', '10', 'prohibit')
        ruleCount++
      }
    },
    async unblockAll () {
      for (; ruleCount > 0; ruleCount--) await ip('-n', namespace, 'rule', 'delete', 'pref', '10')
    },
    // Without `nodad`, an IPv6 address is unusable until duplicate address detection completes.
    addAddress: async (cidr, ...flags) => ip('-n', namespace, 'address', 'add', cidr, 'dev', 'eth0', 'nodad', ...flags),
    async changeAddress (newAddress) {
      await ip('-n', namespace, 'address', 'delete', `${address}/24`, 'dev', 'eth0')
      await ip('-n', namespace, 'address', 'add', `${newAddress}/24`, 'dev', 'eth0')
      await setHostsEntries({ [name]: newAddress })
    },
    moveBehindNat: async () => insertRouter(t, namespace, address, id),
    addLatency: async roundTripMs => insertSlowLink(t, bridge, id, roundTripMs),
    setHostsEntries
  }
}

async function insertRouter (t: Teardown, host: string, publicAddress: string, id: number): Promise<void> {
  const router = `${host}-nat`
  const [gateway, privateAddress] = [`192.168.${id}.1`, `192.168.${id}.2`]
  await ip('netns', 'add', router)
  t.teardown(() => ip('netns', 'delete', router))
  await ip('-n', host, 'link', 'set', 'eth0', 'netns', router)
  await ip('-n', router, 'link', 'add', 'lan', 'type', 'veth', 'peer', 'name', 'eth0', 'netns', host)
  const links = [[router, 'eth0', publicAddress], [router, 'lan', gateway], [host, 'eth0', privateAddress]] as const
  for (const [namespace, device, address] of links) {
    await ip('-n', namespace, 'address', 'add', `${address}/24`, 'dev', device)
    await ip('-n', namespace, 'link', 'set', device, 'up')
  }
  await ip('-n', host, 'route', 'add', 'default', 'via', gateway)
  await execInNamespace(router, ['sh', '-c', 'echo 1 > /proc/sys/net/ipv4/ip_forward'])
  await execInNamespace(router, ['nft', `table ip router {
    chain in { type nat hook prerouting priority dstnat; iifname eth0 dnat to ${privateAddress}; }
    chain out { type nat hook postrouting priority srcnat; oifname eth0 snat to ${publicAddress}; }
    chain local { type filter hook input priority filter; policy drop; }
  }`])
}

async function insertSlowLink (
  t: Teardown, bridge: string, id: number, roundTripMs: number
): Promise<() => Promise<void>> {
  const [cable, near, far] = [`v${id}`, `near${id}`, `far${id}`]
  await ip('-n', bridge, 'link', 'set', cable, 'nomaster')
  await ip('-n', bridge, 'link', 'add', near, 'type', 'veth', 'peer', 'name', far)
  await ip('-n', bridge, 'link', 'set', near, 'master', 'br0', 'up')
  await ip('-n', bridge, 'link', 'set', far, 'up')
  const stop = new AbortController()
  const script = fileURLToPath(new URL('slow-link.py', import.meta.url))
  const relay = execInNamespace(bridge, ['python3', script, cable, far, String(roundTripMs)], stop.signal)
    .catch((error: unknown) => { if (!stop.signal.aborted) throw error })
  const stopRelay = async (): Promise<void> => {
    stop.abort()
    await relay
  }
  t.teardown(stopRelay)
  return async () => {
    await stopRelay()
    await ip('-n', bridge, 'link', 'delete', near)
    await ip('-n', bridge, 'link', 'set', cable, 'master', 'br0')
  }
}
