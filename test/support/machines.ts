/** Hosts with systemd, a disk and a power switch of their own. Need root, systemd and iproute2. */
import { execFile, spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { findTestEtcd } from './etcd.ts'
import type { Teardown } from './etcd.ts'
import { createHosts } from './hosts.ts'
import type { Host } from './hosts.ts'
import { until } from './until.ts'

export interface Machine extends Pick<Host, 'name' | 'address'> {
  /** Runs a shell command there as root. Its output has stderr too. */
  run: (command: string) => Promise<{ readonly code: number, readonly output: string }>
  /** As {@link run}, for a command that must succeed. */
  mustRun: (command: string) => Promise<string>
  /** Puts a program there. */
  copy: (file: string, to: string) => Promise<void>
  /** Cuts the power, and boots it again. */
  reboot: () => Promise<void>
  /** Until {@link boot}, commands fail there. */
  cutPower: () => Promise<void>
  /** Resolves when systemd runs. Its services may still be starting. */
  boot: () => Promise<void>
  /** The name of its network namespace. */
  readonly namespace: string
  /** What it has written, as a folder here. It can be read without power too. */
  readonly diskDir: string
}

const BOOT = join(import.meta.dirname, 'boot.sh')
const IN_ALL = ['--mount', '--uts', '--ipc', '--pid', '--cgroup', '--root', '--wd', '--']

/** @param diskSize such as `1G`; without it, a disk is as large as this machine's */
export async function bootMachines (t: Teardown, count: number, diskSize?: string): Promise<Machine[]> {
  const hosts = await createHosts(t, count)
  return await Promise.all(hosts.map(async host => {
    if (diskSize !== undefined) {
      await promisify(execFile)('mount', ['-t', 'tmpfs', '-o', `size=${diskSize}`, 'tmpfs', host.varLibDir])
      t.teardown(async () => promisify(execFile)('umount', ['--lazy', host.varLibDir]))
    }
    return await bootMachine(t, host)
  }))
}

async function bootMachine (t: Teardown, { name, address, varLibDir: home, namespace: space }: Host): Promise<Machine> {
  const inNetwork = `--net=/run/netns/${space}`
  let power: ChildProcess
  let pid = ''

  const run: Machine['run'] = async command => {
    const args = [inNetwork, `--target=${pid}`, ...IN_ALL, 'sh', '-c', `cd; exec 2>&1; ${command}`]
    const env = { PATH: '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', HOME: '/root' }
    return await promisify(execFile)('nsenter', args, { env, maxBuffer: 1e8 }).then(
      ({ stdout }) => ({ code: 0, output: stdout }),
      (error: unknown) => {
        const { code, stdout } = error as { readonly code: number, readonly stdout: string }
        return { code, output: stdout }
      }
    )
  }
  async function boot (state = /^(starting|running|degraded)/): Promise<void> {
    // It ends with this process, whatever happens.
    const args = ['--pdeathsig=KILL', 'nsenter', inNetwork, 'sh', BOOT, home, name, address, space]
    power = spawn('setpriv', args, { stdio: 'ignore' })
    // These become `unshare`, whose only child becomes systemd.
    const children = `/proc/${power.pid}/task/${power.pid}/children`
    await until(`${name} has booted`, async () => {
      pid = (await readFile(children, 'utf8')).trim()
      return state.test((await run('systemctl is-system-running')).output)
    })
  }
  async function cutPower (): Promise<void> {
    if (power.exitCode !== null || power.signalCode !== null) return
    const off = once(power, 'exit')
    process.kill(Number(pid), 'SIGKILL')
    await off
  }
  await boot(/^running/)
  t.teardown(async () => {
    await cutPower()
    const group = ['/sys/fs/cgroup', '-depth', '-path', `*/${space}*`, '-type', 'd', '-delete']
    await promisify(execFile)('find', group)
  })
  return {
    name,
    address,
    run,
    async mustRun (command) {
      const { code, output } = await run(command)
      if (code !== 0) throw new Error(`${name}: ${command}: ${code}: ${output}`)
      return output
    },
    async copy (file, to) {
      await promisify(execFile)('cp', [file, `/proc/${pid}/root${to}`])
    },
    async reboot () {
      await cutPower()
      await boot()
    },
    cutPower,
    boot: async () => boot(),
    namespace: space,
    diskDir: join(home, 'changes')
  }
}

/** Puts {@link file://./fake-k0s.ts} there as `k0s`, with an etcd and a Node of its own. */
export async function installFakeK0s (machine: Machine): Promise<void> {
  await machine.mustRun('mkdir /opt/k0s')
  await machine.copy(await findTestEtcd(), '/opt/k0s/etcd')
  await machine.copy(process.execPath, '/opt/k0s/node')
  await machine.mustRun(`cat > /usr/local/bin/k0s << 'END'
#!/bin/sh
cd ${join(import.meta.dirname, '..', '..')}
LOCKKEEPER_ETCD_BINARY=/opt/k0s/etcd exec /opt/k0s/node --import=tsx test/support/fake-k0s.ts "$@"
END
chmod 755 /usr/local/bin/k0s`)
}
